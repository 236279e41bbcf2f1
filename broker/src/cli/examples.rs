//! The examples in the help of common commands.

/// Each one is shown by the command with which it begins.
pub(super) const EXAMPLES: &[&str] = &[
    "lockgate serve --data ./data",
    "lockgate console --cluster s3://acme-kafka/production",
    "lockgate cluster status --cluster s3://acme-kafka/production",
    "lockgate broker drain 3",
    "lockgate logs --since 1h --level warn",
    "lockgate topic list --bootstrap-servers localhost:9092",
    "lockgate topic describe orders",
    "lockgate topic create orders --partitions 6 --config retention.ms=86400000",
    "lockgate topic alter orders --config retention.ms=604800000",
    "lockgate topic delete-records orders --before-time 7d --dry-run",
    "lockgate acl create --principal User:billing --topic orders --operation Read",
    "lockgate acl create --principal User:billing --group billing --operation Read",
    "lockgate user create billing --password-file password.txt",
    "lockgate client list --with-errors --sort latest_error",
    "lockgate client list --principal User:billing --watch",
    "lockgate client-config --user billing --format librdkafka",
    "lockgate quota set --user billing producer_byte_rate=1048576",
    "lockgate group list --wide",
    "lockgate group describe billing",
    "lockgate group reset-offsets billing --topic orders --to-time 1h --dry-run",
    "lockgate config describe --topic orders",
    "lockgate config set --topic orders max.message.bytes=2097152",
    "lockgate schema register orders-value order.avsc",
    "lockgate produce orders --file orders.txt --key-separator :",
    "lockgate consume orders --from-beginning --exit-at-end",
    "lockgate consume orders --group billing",
];

/// Adds the examples to the commands at and below `path`, such as `lockgate topic`.
pub(super) fn add_to(command: clap::Command, path: &str) -> clap::Command {
    if command.has_subcommands() {
        return command.mut_subcommands(|sub| {
            let path = format!("{path} {}", sub.get_name());
            add_to(sub, &path)
        });
    }

    let prefix = format!("{path} ");
    let examples = Vec::from_iter(EXAMPLES.iter().copied().filter(|example| example.starts_with(&prefix)));
    if examples.is_empty() {
        return command;
    }
    command.after_help(format!("Examples:\n  {}", examples.join("\n  ")))
}
