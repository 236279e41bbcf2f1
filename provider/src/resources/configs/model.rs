//! The attributes of `lockgate_cluster_config` and `lockgate_group_config`, and all else in which the two differ.

use std::collections::BTreeMap;

use lockgate_client::admin::{ConfigResource, ConfigSource};
use lockgate_tfplugin::{Attribute, Diagnostic, Field, Schema, Type, TypedValue, model};

use crate::resources::config_field::ConfigField;
use crate::resources::{invalid_attribute, record_loss};

const CLUSTER_IMPORT_ID: &str = "cluster";

/// The state of one of the two resources, as their shared implementation uses it.
pub(crate) trait ConfigModel: TypedValue + Clone + PartialEq + Send + Sync + 'static {
    const TYPE_NAME: &'static str;
    const OWN_CONFIG_SOURCE: ConfigSource;

    fn schema() -> Schema;

    /// The brokers or the group that the configs belong to; `None` while that is unknown.
    fn target(&self) -> Option<ConfigResource>;

    /// The error for an invalid target, such as an empty group id.
    fn target_error(&self) -> Option<Diagnostic> {
        None
    }

    fn config(&self) -> &ConfigField;

    fn with_config(self, config: ConfigField) -> Self;

    /// The attribute `confirm_record_loss`. It is empty for a resource without that attribute.
    fn confirmed_values(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Sets the attribute `record_loss` and returns its former value. A resource without that attribute returns null.
    fn replace_record_loss(&mut self, _value: Field<bool>) -> Field<bool> {
        Field::Null
    }

    /// The first state of an import, whose `config` is null.
    fn from_import_id(id: &str) -> Result<Self, String>;
}

model! {
    pub(crate) struct ClusterConfigModel {
        config: ConfigField,
        confirm_record_loss: ConfigField,
        record_loss: Field<bool>,
    }
}

impl ConfigModel for ClusterConfigModel {
    const TYPE_NAME: &'static str = "lockgate_cluster_config";
    const OWN_CONFIG_SOURCE: ConfigSource = ConfigSource::AllBrokers;

    fn schema() -> Schema {
        Schema::new(
            "Configs of all brokers that change without a restart, such as the defaults of topics. The resource owns the keys that it \
             sets, and no others: a key that is taken out of the configuration returns to the value of the brokers' config file, or to \
             its default.",
            vec![
                Attribute::required(
                    "config",
                    Type::string_map(),
                    "Values by Kafka's names of broker configs, such as `log.retention.ms`. The cluster validates them during the plan.",
                ),
                Attribute::optional(
                    "confirm_record_loss",
                    Type::string_map(),
                    "New values that may delete records, by the names of the topic configs, such as `retention.ms`. Without them \
                     the plan refuses such a default, because it cannot see which topics other projects protect.",
                ),
                record_loss::attribute(),
            ],
        )
    }

    fn target(&self) -> Option<ConfigResource> {
        Some(ConfigResource::ALL_BROKERS)
    }

    fn config(&self) -> &ConfigField {
        &self.config
    }

    fn with_config(self, config: ConfigField) -> Self {
        Self { config, ..self }
    }

    fn confirmed_values(&self) -> BTreeMap<String, String> {
        self.confirm_record_loss.entries()
    }

    fn replace_record_loss(&mut self, value: Field<bool>) -> Field<bool> {
        std::mem::replace(&mut self.record_loss, value)
    }

    fn from_import_id(id: &str) -> Result<Self, String> {
        if id == CLUSTER_IMPORT_ID {
            Ok(Self::default())
        } else {
            Err(format!("The id is {id:?}, and must be {CLUSTER_IMPORT_ID:?}."))
        }
    }
}

model! {
    pub(crate) struct GroupConfigModel {
        group: Field<String>,
        config: ConfigField,
    }
}

impl ConfigModel for GroupConfigModel {
    const TYPE_NAME: &'static str = "lockgate_group_config";
    const OWN_CONFIG_SOURCE: ConfigSource = ConfigSource::Group;

    fn schema() -> Schema {
        Schema::new(
            "Configs of a share group, a streams group, or a consumer group whose members have \
             `group.protocol=consumer`. `alert.max.lag.ms` also applies to classic groups. Apache Kafka has group configs from version 4.0.\n\n\
             The resource owns the keys that it sets, and no others. Destroying it resets them, and leaves the \
             group and its offsets.\n\n\
             To set a dead letter topic, the provider's user needs Write on that topic. To have records copied \
             there, it also needs Read on the group's topics.",
            vec![
                Attribute::required("group", Type::String, "Id of the group. It does not have to exist yet.")
                    .replaces_on_change(),
                Attribute::required(
                    "config",
                    Type::string_map(),
                    "Values by Kafka's names of group configs, such as `consumer.session.timeout.ms` or `share.delivery.count.limit`. \
                     The cluster validates them during the plan.",
                ),
            ],
        )
    }

    fn target(&self) -> Option<ConfigResource> {
        self.group.known().cloned().map(ConfigResource::Group)
    }

    fn target_error(&self) -> Option<Diagnostic> {
        if self.group.as_str() == Some("") {
            return Some(invalid_attribute("group", "group is \"\", and must be the id of a group."));
        }
        None
    }

    fn config(&self) -> &ConfigField {
        &self.config
    }

    fn with_config(self, config: ConfigField) -> Self {
        Self { config, ..self }
    }

    fn from_import_id(id: &str) -> Result<Self, String> {
        match id {
            "" => Err("The id is empty, and must be the id of a group.".to_owned()),
            _ => Ok(Self { group: id.into(), ..Self::default() }),
        }
    }
}
