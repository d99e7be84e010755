//! Random trees, and random changes between the passes.

use std::fs::Permissions;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, symlink};
use std::time::UNIX_EPOCH;

use fastrand::Rng;
use proptest::prelude::{ProptestConfig, proptest};
use rustix::fs::{CWD, FileType, Mode, RenameFlags, XattrFlags};

use super::*;
use crate::blocks::{BLOCK, BLOCK_BYTES};

/// Tries one change. The names are few, so that changes meet.
pub(super) fn mutate(root: &Path, random: &mut Rng) {
    let mut path = || {
        let mut path = root.join(random.char('a'..='e').to_string());
        while path.is_dir() && random.u8(..4) != 0 {
            path.push(random.char('a'..='e').to_string());
        }
        path
    };
    let (path, other) = (path(), path());
    let open = || {
        let is_other = fs::symlink_metadata(&path).is_ok_and(|it| !it.is_file());
        let path = if is_other { root } else { &path };
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
    };
    let offset = random.u64(..4) * BLOCK + [0, 1, 5000][random.usize(..3)];
    let bytes = vec![random.u8(..3); [1, 5000, 2 * BLOCK_BYTES][random.usize(..3)]];
    let mode = Permissions::from_mode(0o700 | random.u32(..0o100));
    let exchange = RenameFlags::EXCHANGE;
    let _may_fail = match random.u8(..18) {
        0..4 => open().and_then(|it| {
            it.write_all_at(&bytes, offset)
                .and_then(|()| it.set_modified(UNIX_EPOCH))
        }),
        4 => open().and_then(|it| it.set_len(offset)),
        5 | 6 => fs::create_dir(path),
        7..10 => fs::hard_link(other, path),
        10 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(path)),
        11 => fs::rename(other, path),
        12 => symlink(format!("/nowhere/{offset}"), path),
        13 => fs::set_permissions(path, mode),
        14 => rustix::fs::renameat_with(CWD, other, CWD, path, exchange).map_err(Into::into),
        15 => rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::RWXU, 0).map_err(Into::into),
        16 => rustix::fs::lremovexattr(path, "user.a").map_err(Into::into),
        _ => rustix::fs::lsetxattr(path, "user.a", &bytes[..1], XattrFlags::empty())
            .map_err(Into::into),
    };
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn every_pass_makes_the_trees_equal(seed: u64) {
        let (mut pair, mut random) = (Pair::new(), Rng::with_seed(seed));
        for _ in 0..40 {
            mutate(&pair.from(""), &mut random);
            mutate(&pair.to(""), &mut random);
        }
        for _ in 0..8 {
            if random.u8(..8) == 0 {
                let (_, stream) = pair.send(false);
                pair.receive(&stream[..random.usize(..stream.len())]).unwrap_err();
                pair.base = None;
            } else {
                pair.pass(random.u8(..4) == 0);
                pair.assert_equal();
            }
            for _ in 0..random.u8(..15) {
                mutate(&pair.from(""), &mut random);
            }
        }
    }
}
