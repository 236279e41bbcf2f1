//! The attributes of `lockgate_mirror`.

use lockgate_tfplugin::{Attribute, Field, Schema, StringSet, Type, TypedValue};

use crate::config::optional_text;

pub(super) fn schema() -> Schema {
    let all_groups: Field<StringSet> = ["*"].into_iter().collect();
    Schema::new(
        "A mirror, which copies topics and the offsets of groups from another Kafka cluster into a Lockgate \
         cluster. Every record keeps its offset.\n\n\
         `lockgate mirror promote` and `lockgate mirror failover` end the mirror and make its topics \
         writable. No apply resumes it afterwards.\n\n\
         Destroying the resource keeps the topics, and makes them writable as they are.",
        vec![
            Attribute::required("name", Type::String, "Name of the mirror: up to 64 letters, digits, `.`, `_` and `-`.")
                .replaces_on_change(),
            Attribute::required_nested(
                "source",
                source_attributes(),
                "The cluster that the brokers read. Any change of it needs the secrets again, and has to lead to the same \
                 cluster.",
            ),
            Attribute::required(
                "topics",
                Type::string_set(),
                "Topics at the source, in which `*` stands for any text. Topics that match later are mirrored too; internal \
                 ones never are.",
            ),
            Attribute::optional("exclude_topics", Type::string_set(), "Topics to leave out, with `*` as in `topics`."),
            Attribute::optional(
                "groups",
                Type::string_set(),
                "Groups whose offsets are copied until they first commit in this cluster, with `*` as in `topics`. Default \
                 `[\"*\"]`; `[]` copies none. A mirror that was created without this default keeps its selection.",
            )
            .default(all_groups.into_value()),
            Attribute::optional(
                "schemas",
                Type::Bool,
                "Copies the schema registry's topic `_schemas`, with its ids. Default `false`.",
            )
            .default(false),
            Attribute::optional("rename", Type::string_map(), "Local names of single topics, by their name at the source."),
            optional_text("topic_prefix", "Text before the local name of each topic that is not in `rename`."),
            Attribute::optional(
                "follow_retention",
                Type::Bool,
                "Also follows a lower retention of the source, and its deletions of records. Leave it off for a standby, which would \
                 otherwise repeat a mistake at the source. Default `false`.",
            )
            .default(false),
            Attribute::optional("topic_configs", Type::string_map(), "Configs of the copies that replace the source's."),
            Attribute::optional("acls", Type::Bool, "Follows the source's ACLs, except those on the cluster."),
            Attribute::optional(
                "cluster_acls",
                Type::Bool,
                "Follows the source's ACLs on the cluster, by which it can make anyone an administrator here.",
            ),
            Attribute::optional("quotas", Type::Bool, "Follows the source's quotas."),
            Attribute::optional(
                "users",
                Type::Bool,
                "Follows the users of a Lockgate source with their passwords. Needs TLS, and a super user there.",
            ),
            Attribute::optional(
                "stop_at_offsets",
                Type::string_map(),
                "Offsets before which single partitions of the source end, such as `{ \"orders:0\" = 1500 }`. The others end \
                 at `stop_at`, or else at the mirror's creation. They cannot be changed.",
            ),
            optional_text(
                "stop_at",
                "A time such as `2026-01-31T14:00:00Z`. Each partition ends before its first later record, without \
                 transactions that commit later, and the topics then become writable.",
            ),
            Attribute::optional(
                "max_bytes_per_second",
                Type::Number,
                "Limit for reading from the source, for all brokers together.",
            ),
            Attribute::optional(
                "paused",
                Type::Bool,
                "Whether the mirror is paused. If it is not set, Terraform neither pauses nor resumes it. It has no effect \
                 during and after a promotion or failover.",
            ),
            Attribute::optional(
                "deletion_protection",
                Type::Bool,
                "Refuses every plan and apply that would delete the mirror, and `lockgate mirror delete`. To delete it, \
                 first apply with `false`. Default `true`.",
            )
            .default(true),
            Attribute::computed(
                "state",
                Type::String,
                "`mirroring`, `paused`, `promoting`, `promoted`, `failing-over` or `failed-over`. `deleted` if it was \
                 deleted outside Terraform and its topics remain: only `-replace` then creates it again.",
            ),
            Attribute::computed("source_cluster_id", Type::String, "The id of the source's cluster.").keeps_prior_on_update(),
            Attribute::computed(
                "problems",
                Type::string_list(),
                "Why the copies may differ from the source. They stay after a promotion or failover.",
            ),
        ],
    )
}

fn source_attributes() -> Vec<Attribute> {
    vec![
        Attribute::optional(
            "bootstrap_servers",
            Type::string_list(),
            "The source's servers as the brokers reach them, each as `host:port`.",
        ),
        Attribute::nested(
            "tls",
            tls_attributes(),
            "TLS settings; `{}` is enough for a public CA. `sasl` needs them, unless the servers are written as \
             `SASL_PLAINTEXT://host:port`.",
        ),
        Attribute::nested("sasl", sasl_attributes(), "The login at the source."),
        optional_text(
            "credential",
            "Name of a credential in the brokers' config file (`[mirror_credentials.NAME]`), which has addresses, TLS and \
             login. Excludes the other attributes.",
        ),
    ]
}

fn tls_attributes() -> Vec<Attribute> {
    vec![
        optional_text(
            "ca_pem",
            "The CA that signed the source's certificates, as PEM text. By default the CAs of the brokers' machines.",
        ),
        optional_text("client_cert_pem", "Client certificate, as PEM text without its key."),
        optional_text(
            "client_key_wo",
            "Key of the client certificate, as PEM text. Write-only: it is stored neither in plan nor in state, and sent \
             when the mirror is created and when `source` changes. Needs Terraform 1.11 or later.",
        )
        .sensitive()
        .write_only(),
        Attribute::optional("client_key_wo_version", Type::Number, "Any number. Change it to send `client_key_wo` again."),
    ]
}

fn sasl_attributes() -> Vec<Attribute> {
    vec![
        optional_text(
            "mechanism",
            "`PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `OAUTHBEARER`. By default `SCRAM-SHA-512`, or `OAUTHBEARER` with \
             `token_endpoint`.",
        ),
        Attribute::required("username", Type::String, "The user at the source, or OAuth's client id."),
        optional_text(
            "password_wo",
            "The password, or OAuth's client secret. Write-only: it is stored neither in plan nor in state, and sent when \
             the mirror is created and when `source` changes. Needs Terraform 1.11 or later.",
        )
        .sensitive()
        .write_only(),
        Attribute::optional("password_wo_version", Type::Number, "Any number. Change it to send `password_wo` again."),
        optional_text("token_endpoint", "The URL at which OAuth's client credentials are exchanged for a token."),
        optional_text("token_endpoint_ca_pem", "The CA that signed the token endpoint's certificate, as PEM text."),
        optional_text("scope", "The scope of the token."),
        Attribute::optional(
            "extensions",
            Type::string_map(),
            "SASL extensions for `OAUTHBEARER`, by which some services select the cluster.",
        ),
    ]
}
