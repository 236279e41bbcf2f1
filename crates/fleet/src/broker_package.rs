//! A package of the broker for machines that install it at their first start.

use std::path::Path;
use std::sync::Arc;

use crate::debian;
use crate::package::PackageFormat;
use crate::payload::{Payload, PayloadKind};

/// Oldest glibc of the images that the Terraform modules start: Ubuntu 24.04.
const IMAGE_GLIBC: (u32, u32) = (2, 39);

/// A `.deb` of the broker.
pub struct BrokerPackage {
    pub content: Arc<[u8]>,
    /// Whether it is for ARM.
    pub is_arm: bool,
}

impl BrokerPackage {
    /// Reads a `.deb` file.
    pub fn read(path: &Path) -> Result<Self, String> {
        let package = Payload::package(path)?;
        match package.kind {
            PayloadKind::Package { format: PackageFormat::Deb, .. } => {}
            _ => return Err(format!("{} is not a .deb, which the cloud's stock image needs", path.display())),
        }
        Ok(Self { content: package.content().into(), is_arm: package.architecture == Some("aarch64") })
    }

    /// Packs this program `lockgate`.
    pub fn of_program(path: &Path) -> Result<Self, String> {
        let program = Payload::program(path)?;
        if let PayloadKind::Program { glibc: Some((major, minor)) } = program.kind
            && (major, minor) > IMAGE_GLIBC
        {
            let (image_major, image_minor) = IMAGE_GLIBC;
            return Err(format!(
                "{} needs glibc {major}.{minor}, but the cloud's stock image has {image_major}.{image_minor}. Use a \
                 Lockgate package that was built for that image",
                path.display()
            ));
        }
        let content =
            debian::package(&program).map_err(|error| format!("{} cannot be packed: {error}", path.display()))?;
        Ok(Self { content: content.into(), is_arm: program.architecture == Some("aarch64") })
    }
}
