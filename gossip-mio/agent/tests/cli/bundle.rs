//! A support bundle on standard output, which is its only way out of the shipped image.

use std::fs::{self, File};

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::cluster::unpacked;
use crate::map::{assert_fails, ready};
use crate::settings::Site;

#[test]
fn standard_output_gets_the_archive_and_nothing_else() {
    let (a, site) = (ready("a", &[]), Site::new());
    let socket = [("GOSSIP_SOCKET", a.socket.to_str().unwrap())];
    for out in ["-", "/dev/stdout"] {
        let mut command = site.command(&["debug", "--for=10ms", "--out", out], &socket);
        let output = command.output().unwrap();
        assert_fails(&output, 0, "values are redacted");
        assert_eq!(fs::read_dir(site.path(".")).unwrap().count(), 0);
        // An archive ends with two blocks of zeros.
        assert!(output.stdout.ends_with(&[0; 1024]));
        let copy = Site::new();
        copy.write("bundle.tar", output.stdout);
        assert!(unpacked(&copy.path("bundle.tar"))["status.json"].contains("\"a\""));
    }
}

#[test]
fn a_terminal_gets_no_archive() {
    let keyboard = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&keyboard).unwrap();
    unlockpt(&keyboard).unwrap();
    let path = ptsname(&keyboard, Vec::new()).unwrap();
    let terminal = rustix::fs::open(path, OFlags::RDWR | OFlags::NOCTTY, Mode::empty());
    let site = Site::new();
    let mut command = site.command(&["debug", "--out", "-"], &[]);
    let output = command.stdout(File::from(terminal.unwrap())).output();
    assert_fails(&output.unwrap(), 2, "redirect it to a file");
}
