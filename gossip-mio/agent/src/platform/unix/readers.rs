//! Compares who can read a file with who can read its replacement.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::{Gid, Group, Uid, User};

use super::acl;
use crate::platform::types::LostReader;

/// The id of the user and of the group root.
const ROOT: u32 = 0;

// An ACL is a version, and then entries of a tag, permissions and an id, all little-endian.
const ACL_VERSION_BYTES: usize = 4;
const ACL_NAMED_USER: u16 = 0x02;
const ACL_OWNING_GROUP: u16 = 0x04;
const ACL_NAMED_GROUP: u16 = 0x08;
const ACL_READ: u16 = 0x04;

/// The users and groups that a file's permissions name, and whether each can read it.
struct Readers {
    /// The owner comes first, and overrides a later entry.
    users: Vec<(u32, bool)>,
    groups: Vec<(u32, bool)>,
    others: bool,
}

impl Readers {
    fn of(path: &Path) -> Option<Self> {
        let file = path.metadata().ok()?;
        let has = |bit: u32| file.mode() & bit != 0;
        let (mut users, mut groups) = (vec![(file.uid(), has(0o400))], Vec::new());
        match acl::read(path) {
            None => groups.push((file.gid(), has(0o040))),
            Some(acl) => {
                for &[t0, t1, p0, p1, id @ ..] in acl.get(ACL_VERSION_BYTES..)?.as_chunks::<8>().0 {
                    // With an ACL, the group bits of the mode are a mask for these entries.
                    let reads = u16::from_le_bytes([p0, p1]) & ACL_READ != 0 && has(0o040);
                    match u16::from_le_bytes([t0, t1]) {
                        ACL_NAMED_USER => users.push((u32::from_le_bytes(id), reads)),
                        ACL_OWNING_GROUP => groups.push((file.gid(), reads)),
                        ACL_NAMED_GROUP => groups.push((u32::from_le_bytes(id), reads)),
                        _ => {}
                    }
                }
            }
        }
        Some(Self {
            users,
            groups,
            others: has(0o004),
        })
    }

    /// Whether a member of the selected groups can read the file.
    fn admits_member(&self, is_member: impl Fn(u32) -> bool) -> bool {
        let entries = self.groups.iter().filter(|(gid, _)| is_member(*gid));
        let reads = entries.map(|(_, reads)| *reads).max();
        reads.unwrap_or(self.others)
    }

    fn admits_group(&self, gid: u32) -> bool {
        self.admits_member(|other| other == gid)
    }

    /// `None` if that depends on the groups of a user that this system does not know, as in a
    /// container.
    fn admits_user(&self, uid: u32) -> Option<bool> {
        if let Some((_, reads)) = self.users.iter().find(|(other, _)| *other == uid) {
            return Some(*reads);
        }
        if self.groups.iter().all(|(_, reads)| *reads == self.others) {
            return Some(self.others);
        }
        let user = User::from_uid(Uid::from_raw(uid)).ok()??;
        Some(self.admits_member(|gid| belongs_to(&user, Gid::from_raw(gid))))
    }
}

fn belongs_to(user: &User, gid: Gid) -> bool {
    let lists_user = |group: Group| group.mem.contains(&user.name);
    user.gid == gid || Group::from_gid(gid).ok().flatten().is_some_and(lists_user)
}

/// A user or group that can read `old`, but not its replacement `new`. A certain loss comes first.
pub(crate) fn lost_reader(old: &Path, new: &Path) -> Option<LostReader> {
    let (old, new) = (Readers::of(old)?, Readers::of(new)?);
    let keeps_a_group = (old.groups.iter()).any(|&(gid, reads)| reads && new.admits_group(gid));
    let users = old
        .users
        .iter()
        .filter(|(uid, reads)| *reads && *uid != ROOT);
    let users = users.filter_map(|&(uid, _)| {
        let is_certain = match new.admits_user(uid) {
            Some(true) => return None,
            Some(false) => true,
            // Whoever shared the file with a group may have put its owner in that group.
            None => !keeps_a_group && !new.others,
        };
        let name = format!("user {uid}");
        Some(LostReader { name, is_certain })
    });
    let groups = (old.groups.iter()).filter(|&&(gid, reads)| reads && !new.admits_group(gid));
    let groups = groups.map(|&(gid, _)| LostReader {
        name: format!("group {gid}"),
        // Root's files get this group by default, and it seldom has another member.
        is_certain: gid != ROOT,
    });
    users.chain(groups).min_by_key(|lost| !lost.is_certain)
}
