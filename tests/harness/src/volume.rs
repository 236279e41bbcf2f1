//! Small ext4 file systems in files, for tests of full and stalled disks and of power failures.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::broker::Broker;
use crate::command::stdout_of;

/// Size of the inner disk.
const INNER_BYTES: u64 = 256 << 20;

/// A mounted file system; unmounted when dropped.
pub struct Volume {
    image: PathBuf,
    mount: PathBuf,
}

impl Volume {
    /// Makes a file system of that size in `folder`.
    pub fn make(folder: &Path, name: &str, bytes: u64) -> Result<Self> {
        let image = folder.join(format!("{name}.img"));
        std::fs::File::create(&image)?.set_len(bytes)?;
        run("mkfs.ext4", &["-q", "-F", "-m", "0", path(&image)?])?;
        Self::mount(&image, folder.join(name))
    }

    /// Mounts an existing image.
    pub fn mount(image: &Path, mount: PathBuf) -> Result<Self> {
        std::fs::create_dir_all(&mount)?;
        run("mount", &["-o", "loop", path(image)?, path(&mount)?])?;
        Ok(Self { image: image.to_owned(), mount })
    }

    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// While frozen, nothing is written to the file system's disk, but its files can be read.
    pub fn freeze(&self) -> Result<FrozenVolume> {
        run("fsfreeze", &["-f", path(&self.mount)?])?;
        Ok(FrozenVolume { mount: self.mount.clone() })
    }

    pub fn image(&self) -> &Path {
        &self.image
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Ok(mount) = path(&self.mount) {
            // A killed process may keep the file system busy for a moment. A lazy unmount completes when the process
            // has ended.
            let _ = run("umount", &["-l", mount]);
        }
    }
}

/// A frozen file system, which thaws when this is dropped.
pub struct FrozenVolume {
    mount: PathBuf,
}

impl Drop for FrozenVolume {
    fn drop(&mut self) {
        if let Ok(mount) = path(&self.mount) {
            let _ = run("fsfreeze", &["-u", mount]);
        }
    }
}

/// A disk inside a disk: while the outer one is frozen, the inner one accepts writes in memory but cannot flush them,
/// and a copy of its image is what a power failure leaves.
pub struct NestedVolumes {
    // The volumes are unmounted in the order of these fields.
    inner: Volume,
    outer: Volume,
    folder: tempfile::TempDir,
    cuts: usize,
}

impl NestedVolumes {
    /// Prints a message and returns `None` if mounting is not possible here.
    pub fn build() -> Result<Option<Self>> {
        let folder = tempfile::tempdir()?;
        let outer = match Volume::make(folder.path(), "outer", 2 << 30) {
            Ok(outer) => outer,
            Err(error) => {
                println!("SKIPPED: no file system can be mounted here: {error:#}");
                return Ok(None);
            }
        };
        let inner = Volume::make(outer.path(), "inner", INNER_BYTES)?;
        Ok(Some(Self { inner, outer, folder, cuts: 0 }))
    }

    /// The data folder for a broker.
    pub fn data(&self) -> PathBuf {
        self.inner.path().join("data")
    }

    /// From now on no write to the inner disk becomes durable.
    pub fn hold_flushes(&self) -> Result<FrozenVolume> {
        self.outer.freeze()
    }

    /// From now on even writes to the inner disk's page cache wait.
    pub fn hold_writes(&self) -> Result<FrozenVolume> {
        self.inner.freeze()
    }

    /// Kills the broker, and replaces the inner disk by its state after a power failure at this moment. The broker uses
    /// it at its next start.
    pub fn cut_power(&mut self, broker: &mut Broker, frozen: FrozenVolume) -> Result<()> {
        self.cuts += 1;
        let left = self.folder.path().join(format!("left-{}.img", self.cuts));
        let from = self.inner.image().to_owned();
        let to = left.clone();
        run("cp", &["--sparse=always", path(&from)?, path(&to)?])?;
        let mut process = broker.kill_later()?;
        // The process may be blocked in a flush, which completes only now.
        drop(frozen);
        process.wait()?;
        let image = self.outer.path().join(format!("inner-{}.img", self.cuts));
        run("cp", &["--sparse=always", path(&left)?, path(&image)?])?;
        std::fs::remove_file(&left)?;
        let mount = self.outer.path().join(format!("inner-{}", self.cuts));
        // Drops the old disk, whose image is no longer needed.
        self.inner = Volume::mount(&image, mount)?;
        std::fs::remove_file(from)?;
        broker.use_data(&self.data())
    }
}

fn path(path: &Path) -> Result<&str> {
    path.to_str().context("path is not UTF-8")
}

fn run(program: &str, args: &[&str]) -> Result<()> {
    stdout_of(Command::new(program).args(args)).map(drop)
}
