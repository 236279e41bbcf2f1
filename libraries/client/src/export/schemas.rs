//! Exports the latest version of each subject to `schemas.tf`, with the texts in files of their own.

use std::collections::HashMap;

use crate::Error;
use crate::registry::{RegisteredSchema, Registry, RegistryError};
use lockgate_common::hcl::labels;
use lockgate_common::hcl::{HclBlock, HclExpression, is_nfc, quoted};
use lockgate_schema_formats::{CompatibilityLevel, SchemaReference};

use super::page::{ExportFile, ExportedResource};
use crate::Result;

const RESOURCE_TYPE: &str = "lockgate_schema";
/// In place of a subject, this names the settings of the whole registry.
const WHOLE_REGISTRY: &str = "";

/// The labels of the exported resources, by subject and version.
type LabelsByVersion<'a> = HashMap<(&'a str, i32), &'a str>;

/// The latest version of a subject, with the label of its Terraform resource.
struct LabeledSchema {
    schema: RegisteredSchema,
    label: String,
}

pub async fn export_schemas(registry: &Registry) -> Result<Option<ExportFile>> {
    let include_deleted = false;
    let subjects = match registry.subjects(include_deleted).await {
        Err(Error::Unsupported { .. } | Error::Registry(RegistryError { error_code: RegistryError::OFF, .. })) => {
            return Ok(None);
        }
        subjects => subjects?,
    };

    let mut export = ExportFile::new("schemas.tf", "the latest versions of the subjects that the user may read");
    if let Some(level) = registry.compatibility(WHOLE_REGISTRY).await?
        && level != CompatibilityLevel::default()
    {
        export
            .left_out
            .push(format!("the compatibility level of the whole registry, {}; set it with PUT /config.", level.name()));
    }

    let schemas = latest_schemas(registry, &subjects, &mut export).await?;
    let mut labels_by_version = LabelsByVersion::new();
    for LabeledSchema { schema, label } in &schemas {
        labels_by_version.insert((schema.subject.as_str(), schema.version), label.as_str());
    }

    let levels = registry.read_each(&schemas, |labeled| registry.compatibility(&labeled.schema.subject)).await?;
    for (LabeledSchema { schema, label }, level) in schemas.iter().zip(levels) {
        let RegisteredSchema { subject, definition, .. } = schema;
        let file = format!("schemas/{label}.{}", definition.schema_type.extension());
        let mut attributes = vec![
            ("subject", HclExpression::Text(subject.clone())),
            ("type", HclExpression::Text(definition.schema_type.name().to_owned())),
            ("schema", HclExpression::Bare(format!("file(\"${{path.module}}/{file}\")"))),
        ];
        if let Some(level) = level {
            attributes.push(("compatibility", HclExpression::Text(level.name().to_owned())));
        }
        if !definition.references.is_empty() {
            let references: Vec<_> =
                definition.references.iter().map(|reference| reference_object(reference, &labels_by_version)).collect();
            attributes.push(("references", HclExpression::Bare(format!("[{}]", references.join(", ")))));
        }

        let block = HclBlock::resource(RESOURCE_TYPE, label, attributes);
        export.blocks.push(ExportedResource { kind: RESOURCE_TYPE, label: label.clone(), id: subject.clone(), block });
        export.attachments.push((file, definition.schema.clone()));
    }
    Ok(Some(export))
}

/// Reads the latest version of each subject. A subject that cannot be exported is left out, with a note in `export`.
async fn latest_schemas(
    registry: &Registry,
    subjects: &[String],
    export: &mut ExportFile,
) -> Result<Vec<LabeledSchema>> {
    let latest_versions = registry.read_each(subjects, |subject| registry.latest_version(subject)).await?;
    let mut schemas = Vec::new();
    for ((subject, label), latest_version) in subjects.iter().zip(labels(subjects)).zip(latest_versions) {
        let Some(schema) = latest_version else {
            // The subject was deleted after the list was read.
            continue;
        };

        if is_nfc(subject) && is_nfc(&schema.definition.schema) {
            schemas.push(LabeledSchema { schema, label });
        } else {
            export.left_out.push(format!("subject {subject}: Terraform would change its name or text (NFC)."));
        }
    }
    Ok(schemas)
}

/// A reference as an HCL object. If the referenced version is exported too, the object takes the version from that
/// resource, so that Terraform creates it first.
fn reference_object(reference: &SchemaReference, labels_by_version: &LabelsByVersion<'_>) -> String {
    let version = match labels_by_version.get(&(reference.subject.as_str(), reference.version)) {
        Some(label) => format!("{RESOURCE_TYPE}.{label}.version"),
        None => reference.version.to_string(),
    };
    format!("{{ name = {}, subject = {}, version = {version} }}", quoted(&reference.name), quoted(&reference.subject))
}
