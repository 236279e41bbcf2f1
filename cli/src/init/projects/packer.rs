//! Packer's templates. Packer needs the plugin of every source that they define, so a project has only the chosen ones.

use std::path::Path;

use clap::ValueEnum;

use crate::folder::NewFile;
use crate::init::PACKER;

/// Where Packer can build an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(in crate::init) enum Builder {
    Aws,
    Azure,
    Gcp,
    Qemu,
}

impl Builder {
    /// The template with the builder's plugin and source.
    fn template(self) -> &'static str {
        match self {
            Self::Aws => "aws.pkr.hcl",
            Self::Azure => "azure.pkr.hcl",
            Self::Gcp => "gcp.pkr.hcl",
            Self::Qemu => "qemu.pkr.hcl",
        }
    }

    /// Its entry in the list `sources` of build.pkr.hcl.
    fn source_line(self) -> &'static str {
        match self {
            Self::Aws => "    \"source.amazon-ebs.lockgate\",\n",
            Self::Azure => "    \"source.azure-arm.lockgate\",\n",
            Self::Gcp => "    \"source.googlecompute.lockgate\",\n",
            Self::Qemu => "    \"source.qemu.lockgate\",\n",
        }
    }
}

pub(super) fn builders_in(project: &Path) -> Vec<Builder> {
    Builder::value_variants().iter().copied().filter(|builder| project.join(builder.template()).exists()).collect()
}

/// The templates and their scripts for these builders. Without any, they are for all.
pub(super) fn files(builders: &[Builder]) -> Vec<NewFile> {
    let mut left_out = Vec::new();
    if !builders.is_empty() {
        left_out.extend(Builder::value_variants().iter().copied().filter(|builder| !builders.contains(builder)));
    }

    let mut files = Vec::new();
    for &(path, text) in PACKER {
        if left_out.iter().any(|builder| builder.template() == path) {
            continue;
        }

        let mut text = text.to_owned();
        for builder in &left_out {
            text = text.replace(builder.source_line(), "");
        }

        if text.starts_with("#!") {
            files.push(NewFile::executable(path, text.into_bytes()));
        } else {
            files.push(NewFile::new(path, text));
        }
    }
    files
}
