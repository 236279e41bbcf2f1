//! `lockgate_schema` and `lockgate_subjects`: one version of a subject in the schema registry, and the subjects' names.

use lockgate_client::Result;
use lockgate_client::registry::optional;
use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};
use tonic::async_trait;

use super::Query;
use crate::resources::schema::model::{ReferenceModel, reference_attributes, reference_models, version_number};
use crate::session::ClusterConnection;

model! {
    pub(crate) struct SchemaDataModel {
        subject: Field<String>,
        version: Field<Number>,
        schema_id: Field<Number>,
        r#type: Field<String>,
        schema: Field<String>,
        references: Field<Vec<Field<ReferenceModel>>>,
        compatibility: Field<String>,
    }
}

pub(crate) struct SchemaQuery;

#[async_trait]
impl Query for SchemaQuery {
    const TYPE_NAME: &'static str = "lockgate_schema";
    type Model = SchemaDataModel;

    fn schema() -> Schema {
        Schema::new(
            "A version of a subject in the cluster's schema registry.",
            vec![
                Attribute::required("subject", Type::String, "Name of the subject."),
                Attribute::optional("version", Type::Number, "The version. Default: the latest one.").or_computed(),
                Attribute::computed("schema_id", Type::Number, "The schema id, as written in records."),
                Attribute::computed("type", Type::String, "`AVRO`, `JSON` or `PROTOBUF`."),
                Attribute::computed("schema", Type::String, "The schema's text."),
                Attribute::computed_list(
                    "references",
                    reference_attributes(Attribute::computed),
                    "Schemas that this one references.",
                ),
                Attribute::computed("compatibility", Type::String, "The subject's own compatibility level, or null."),
            ],
        )
    }

    fn name_in_messages(config: &SchemaDataModel) -> String {
        let subject = config.subject.text();
        match version_number(&config.version) {
            Some(version) => format!("version {version} of the subject {subject:?}"),
            None => format!("the subject {subject:?}"),
        }
    }

    async fn read(connection: &ClusterConnection, config: SchemaDataModel) -> Result<Option<SchemaDataModel>> {
        let registry = connection.admin.schema_registry()?;
        let subject = config.subject.text();
        let (response, level) =
            tokio::join!(registry.version(subject, version_number(&config.version)), registry.compatibility(subject));
        let Some(subject_version) = optional(response)? else { return Ok(None) };
        let definition = subject_version.definition;

        Ok(Some(SchemaDataModel {
            version: subject_version.version.into(),
            schema_id: subject_version.id.into(),
            r#type: definition.schema_type.name().into(),
            schema: definition.schema.into(),
            references: reference_models(definition.references).into(),
            compatibility: level?.map(|level| level.name()).into(),
            ..config
        }))
    }
}

model! {
    pub(crate) struct SubjectsModel {
        prefix: Field<String>,
        names: Field<Vec<Field<String>>>,
    }
}

pub(crate) struct SubjectsQuery;

#[async_trait]
impl Query for SubjectsQuery {
    const TYPE_NAME: &'static str = "lockgate_subjects";
    type Model = SubjectsModel;

    fn schema() -> Schema {
        Schema::new(
            "The subjects of the cluster's schema registry that the provider's user may read.",
            vec![
                Attribute::optional("prefix", Type::String, "Only subjects whose names begin with this text."),
                Attribute::computed("names", Type::string_list(), "Names of the subjects, sorted."),
            ],
        )
    }

    fn name_in_messages(_: &SubjectsModel) -> String {
        "the subjects".to_owned()
    }

    async fn read(connection: &ClusterConnection, config: SubjectsModel) -> Result<Option<SubjectsModel>> {
        let with_deleted = false;
        let subjects = connection.admin.schema_registry()?.subjects(with_deleted).await?;
        let names =
            subjects.into_iter().filter(|name| name.starts_with(config.prefix.text())).map(Field::Known).collect();
        Ok(Some(SubjectsModel { names, ..config }))
    }
}
