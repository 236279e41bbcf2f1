//! The attributes of `lockgate_fleet`.
//!
//! A *host* is an entry of `hosts`. The *machine* behind it is identified by its address and `machine_id`. A *pinned
//! key* is the public SSH key that a host showed at the first connection. It is kept in `host_keys`, and required from
//! then on.

use std::collections::BTreeMap;

use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};

pub(super) type TextMap = Field<BTreeMap<String, Field<String>>>;

model! {
    pub(crate) struct FleetModel {
        cluster: Field<String>,
        hosts: Field<BTreeMap<String, Field<HostModel>>>,
        ssh: Field<SshModel>,
        version: Field<String>,
        package: Field<String>,
        port: Field<Number>,
        peer_port: Field<Number>,
        http_port: Field<Number>,
        data: Field<String>,
        ready_seconds: Field<Number>,
        environment: TextMap,
        environment_version: Field<Number>,
        metrics_token: Field<String>,
        metrics_token_version: Field<Number>,
        backup: Field<BackupModel>,
        backup_environment: TextMap,
        keytabs: TextMap,
        files: TextMap,
        config: TextMap,
        deletion_protection: Field<bool>,
        host_keys: TextMap,
        versions: TextMap,
    }
}

impl FleetModel {
    /// Whether `deletion_protection` is on. Only an explicit `false` turns it off; a null or unknown value does not.
    pub(super) fn is_protected(&self) -> bool {
        self.deletion_protection.known() != Some(&false)
    }

    /// Whether the brokers form a cluster. Otherwise each host is a single broker, with its records on its own disk.
    pub(super) fn is_cluster(&self) -> bool {
        !self.cluster.is_null()
    }
}

model! {
    pub(crate) struct HostModel {
        address: Field<String>,
        advertised: Field<String>,
        zone: Field<String>,
        host_key: Field<String>,
        machine_id: Field<String>,
    }
}

model! {
    pub(crate) struct SshModel {
        user: Field<String>,
        private_key_file: Field<String>,
        private_key: Field<String>,
        passphrase: Field<String>,
        jump_hosts: Field<Vec<Field<String>>>,
        known_hosts_file: Field<String>,
        new_hosts: Field<String>,
    }
}

model! {
    pub(crate) struct BackupModel {
        url: Field<String>,
        host: Field<String>,
        copy_seconds: Field<Number>,
        keep: Field<Number>,
    }
}

pub(super) fn schema() -> Schema {
    let mut attributes = vec![
        Attribute::optional(
            "cluster",
            Type::String,
            "URL of the cluster: `s3://bucket/prefix`, `az://account/container/prefix` or `gs://bucket/prefix`. Without it, each \
             host is a single broker that stores data on its disk. Another bucket, prefix or endpoint replaces the fleet; another `region` \
             restarts the brokers. With `backup` or `cluster.create = false`, stopped brokers move to a restored cluster instead.",
        )
        .replaces_on_change(),
        Attribute::required_map(
            "hosts",
            host_attributes(),
            "The machines, by names of your choice. Each needs sshd, systemd, and a user who is root or may run `sudo` without \
             a password. A host that is added gets a broker. The broker of a host that is removed hands over its shards and \
             is stopped.",
        ),
        Attribute::nested(
            "ssh",
            ssh_attributes(),
            "How the provider connects to the hosts. What is not set comes from `~/.ssh/config` and the SSH agent.",
        ),
        Attribute::nested(
            "backup",
            vec![
                Attribute::required("url", Type::String, "URL of the backup, in another bucket."),
                Attribute::required("host", Type::String, "Name of the host that copies."),
                number("copy_seconds", "Time between two copies. By default 3600."),
                number("keep", "Number of restore points that the backup keeps. By default 48."),
            ],
            "Copies the cluster's restore points on a schedule. A new fleet then creates a cluster only if `config` has \
             `cluster.create = true`.",
        ),
    ];

    attributes.extend(program_attributes());
    attributes.extend(broker_attributes());
    attributes.extend(secret_attributes());
    attributes.extend(state_attributes());

    Schema::new(
        "Brokers on machines that you already have. The resource installs them over SSH, and restarts them \
         one after the other when their version or settings change.\n\n\
         Its provider block needs no cluster. For topics and users, add a second block that names the \
         `cluster` of this resource.\n\n\
         Destroying the resource stops and disables the brokers, removes their secrets, and leaves their data. It fails \
         while a disk may have records that the bucket lacks, so that Terraform keeps the machines.",
        attributes,
    )
}

fn text(name: &'static str, description: &'static str) -> Attribute {
    Attribute::optional(name, Type::String, description)
}

fn number(name: &'static str, description: &'static str) -> Attribute {
    Attribute::optional(name, Type::Number, description)
}

fn host_attributes() -> Vec<Attribute> {
    vec![
        text(
            "address",
            "What SSH connects to: `host`, `user@host:port`, or a name in `~/.ssh/config`. By default the name of the host.",
        ),
        text(
            "advertised",
            "Host name or address at which clients and the other brokers reach this host. By default the host in `address`.",
        ),
        text("zone", "Availability zone. The leaders of partitions are spread over the zones."),
        text(
            "host_key",
            "The host's public key, as in a public key file: `ssh-ed25519 AAAA...`. Without it, `ssh.new_hosts` applies.",
        ),
        text(
            "machine_id",
            "Any text that changes with the machine, such as the id of the server. When it changes, the provider expects a new \
             machine: it forgets the host's key in `host_keys`, and waits until the machine has started.",
        ),
    ]
}

fn ssh_attributes() -> Vec<Attribute> {
    vec![
        text("user", "The user to log in as, if `address` has none."),
        text("private_key_file", "Path of the private key."),
        text(
            "private_key",
            "The private key itself, instead of `private_key_file`. It is stored in the state, because destroying the resource \
             needs it; keys in files and in the SSH agent are not.",
        )
        .sensitive(),
        text("passphrase", "Passphrase of the private key, if it is encrypted. It is stored in the state.").sensitive(),
        Attribute::optional(
            "jump_hosts",
            Type::string_list(),
            "Jump hosts, the nearest first, each as `user@host:port`. Their keys must be in `known_hosts`.",
        ),
        text("known_hosts_file", "Path of the file with the keys of known hosts, instead of `~/.ssh/known_hosts`."),
        text(
            "new_hosts",
            "What to do with a host whose key is not known: `refuse` it, or `pin` the key that it shows at the first connection \
             in `host_keys`. Default `refuse`.",
        ),
    ]
}

fn program_attributes() -> Vec<Attribute> {
    vec![
        text(
            "version",
            "Version of Lockgate that the hosts must run, such as `1.2.3`. An apply with another program or package \
             fails before it changes a host.",
        ),
        text(
            "package",
            "Path of a `.deb` or `.rpm` to install. Without it, the provider uploads itself, since released providers \
             are the program `lockgate`. Other builds upload a `lockgate` of the same version from their own folder or \
             from `PATH`. The plan warns if that is a development build.",
        ),
    ]
}

fn broker_attributes() -> Vec<Attribute> {
    vec![
        number("port", "Port for clients. By default 9093."),
        number("peer_port", "Port for the other brokers of the cluster. By default 9094."),
        number("http_port", "Port for metrics and health checks. By default 9644."),
        text("data", "Data folder, which in a cluster has only the journal. By default `/var/lib/lockgate`."),
        number(
            "ready_seconds",
            "Timeout for a started broker to become ready, in seconds. By default 300. How long an apply waits for a new \
             machine is `timeouts.ready` in the provider block.",
        ),
        Attribute::optional(
            "config",
            Type::string_map(),
            "More settings of the brokers: their names in the configuration reference, with sections before a dot, such as \
             `limits.connections`. Write lists with `jsonencode`.",
        ),
    ]
}

fn secret_attributes() -> Vec<Attribute> {
    vec![
        Attribute::optional(
            "environment",
            Type::string_map(),
            "Environment variables of the brokers, such as credentials for the bucket. Write-only: they are stored neither in \
             plan nor in state. They are set with every change of the hosts, and when `environment_version` changes. Needs \
             Terraform 1.11 or later.",
        )
        .sensitive()
        .write_only(),
        number("environment_version", "Any number. Change it to set a new `environment`. Only with `environment`."),
        text(
            "metrics_token",
            "Token that other machines need to read metrics. Without it, metrics are available on the host only. Write-only, \
             like `environment`.",
        )
        .sensitive()
        .write_only(),
        number("metrics_token_version", "Any number. Change it to set a new `metrics_token`. Only with `metrics_token`."),
        Attribute::optional(
            "backup_environment",
            Type::string_map(),
            "Environment variables with the credentials of the copy, which brokers cannot read. Required with `backup`. Write-only: \
             each plan compares them with those on the host.",
        )
        .sensitive()
        .write_only(),
        Attribute::optional(
            "keytabs",
            Type::string_map(),
            "Kerberos keytabs in base64, one for each name in `hosts`: `{ b1 = filebase64(\"b1.keytab\") }`. With them, the brokers \
             accept GSSAPI. Write-only: each plan compares them with those on the hosts, and a new one needs no restart.",
        )
        .sensitive()
        .write_only(),
        Attribute::optional(
            "files",
            Type::string_map(),
            "Files for `/etc/lockgate/files` in base64, by name, such as certificates and passwords that `config` names: \
             `{ \"tls.pem\" = filebase64(\"tls.pem\") }`. Write-only: each plan compares them with those on the hosts.",
        )
        .sensitive()
        .write_only(),
    ]
}

fn state_attributes() -> Vec<Attribute> {
    vec![
        Attribute::optional(
            "deletion_protection",
            Type::Bool,
            "Refuses every plan and apply that would destroy or replace the fleet, and the removal of single brokers or the \
             replacement of their machines, which have the only copy of the records. To allow it, first apply with `false`. Default `true`.",
        )
        .default(true),
        Attribute::computed(
            "host_keys",
            Type::string_map(),
            "The pinned public keys, by host. Only with `new_hosts = \"pin\"`, for hosts without `host_key`.",
        ),
        Attribute::computed(
            "versions",
            Type::string_map(),
            "The version of Lockgate on each host whose broker runs. It is known after apply whenever the apply changes hosts.",
        ),
    ]
}
