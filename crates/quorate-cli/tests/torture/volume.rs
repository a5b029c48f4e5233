//! A small file system for tests. Mounting one needs root.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::PathBuf,
    process::Command,
};

use quorate_tests::{World, skip};

/// A mounted tmpfs.
pub(crate) struct Volume(PathBuf);

impl Volume {
    /// Mounts a volume of `mebibytes`. Returns `None` if mounting is not allowed.
    pub(crate) fn mount(world: &World, mebibytes: u32) -> Option<Self> {
        let path = world.path("volume");
        fs::create_dir_all(&path).unwrap();
        let options = format!("size={mebibytes}m,mode=700");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "tmpfs"]);
        let mounted = mount.arg(&path).output();
        if mounted.is_ok_and(|mounted| mounted.status.success()) {
            return Some(Self(path));
        }
        skip("root", "this user cannot mount a file system");
        None
    }

    /// Returns the path of a data directory on the volume.
    pub(crate) fn data_dir(&self) -> String {
        self.0.join("data").to_str().unwrap().to_owned()
    }

    /// Takes every free block, as another program would.
    pub(crate) fn fill(&self) {
        let mut filler = File::create(self.0.join("filler")).unwrap();
        let full = io::copy(&mut io::repeat(1), &mut filler).unwrap_err();
        assert_eq!(full.kind(), ErrorKind::StorageFull);
    }

    /// Changes the volume's size.
    pub(crate) fn resize(&self, mebibytes: u32) {
        let options = format!("remount,size={mebibytes}m");
        let mut mount = Command::new("mount");
        mount.args(["-o", &options]).arg(&self.0);
        assert!(mount.status().unwrap().success());
    }

    /// Gives back what [`Self::fill`] took.
    pub(crate) fn unfill(&self) {
        fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // A lazy unmount succeeds while a peer still uses the volume.
        let unmounted = Command::new("umount").arg("-l").arg(&self.0).status();
        assert!(unmounted.is_ok() || std::thread::panicking());
    }
}
