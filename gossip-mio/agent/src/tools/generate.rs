//! `gossip completions` and `gossip man`: files for packagers, generated from the clap definitions.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

use crate::base::failure::Failure;
use crate::output::report::{Format, Report};

/// Generate shell completions
#[derive(Args, Debug)]
#[command(after_help = "For bash: gossip completions bash > /etc/bash_completion.d/gossip")]
pub(crate) struct Completions {
    /// The shell to generate completions for
    shell: Shell,
}

/// Generate man pages
#[derive(Args, Debug)]
pub(crate) struct Man {
    /// The output directory, such as /usr/local/share/man/man1
    dir: PathBuf,
}

impl Completions {
    pub(crate) fn run(&self, mut command: Command) -> Result<ExitCode, Failure> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command, "gossip", &mut script);
        let script = String::from_utf8_lossy(&script);
        Report::new(Format::Text).text(script.trim_end())?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Man {
    pub(crate) fn run(&self, command: Command) -> Result<ExitCode, Failure> {
        let written = fs::create_dir_all(&self.dir)
            .and_then(|()| clap_mangen::generate_to(command, &self.dir));
        written.map_err(|e| {
            let dir = self.dir.display();
            Failure::Runtime(format!("cannot write man pages to {dir}: {e}"))
        })?;
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::Cli;

    fn ops_file(name: &str) -> String {
        std::fs::read_to_string(format!("{}/../ops/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
    }

    /// Parses the command lines in `ops`, which no other test runs.
    #[test]
    fn ops_files_use_valid_options() {
        let unit = ops_file("gossip.service");
        let unit = unit
            .lines()
            .filter_map(|line| line.strip_prefix("Exec")?.split_once('='));
        let mut lines: Vec<Vec<&str>> = unit
            .map(|(_, command)| command.split(' ').collect())
            .collect();
        let pod = ops_file("kubernetes.yaml");
        let arguments = pod
            .lines()
            .skip_while(|line| line.trim() != "args:")
            .skip(1);
        let arguments = arguments.take_while(|line| line.trim() != "env:");
        let arguments = arguments.filter_map(|line| line.trim().strip_prefix("- "));
        let address = "--bind=10.0.0.1:7946";
        let arguments = arguments.map(|one| match one.starts_with("--bind=") {
            true => address,
            false => one,
        });
        lines.push(["gossip"].into_iter().chain(arguments).collect());
        assert_eq!(lines.len(), 3);
        for line in lines {
            if let Err(error) = Cli::try_parse_from(&line) {
                panic!("{line:?}: {error}");
            }
        }
    }
}
