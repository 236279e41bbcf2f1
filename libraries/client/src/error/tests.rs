use krafka::KrafkaError;

use super::*;
use crate::connection::ConnectionError;

fn context<'a>() -> ErrorContext<'a> {
    ErrorContext {
        server: "b1:9093",
        operation: "Metadata",
        user_and_mechanism: Some(("alice", "SCRAM-SHA-512")),
        timeout: Duration::from_secs(3),
    }
}

#[test]
fn code_name_is_kafkas() {
    for (code, name) in [
        (ErrorCode::TopicAlreadyExists, "TOPIC_ALREADY_EXISTS"),
        (ErrorCode::UnknownTopicOrPartition, "UNKNOWN_TOPIC_OR_PARTITION"),
        (ErrorCode::NotLeaderOrFollower, "NOT_LEADER_OR_FOLLOWER"),
    ] {
        assert_eq!(code_name(code), name);
    }
}

#[test]
fn broker_error_shows_message_and_advice() {
    let error = check_code(ErrorCode::ClusterAuthorizationFailed.code(), Some("Not allowed to Create.".into()))
        .expect_err("error");
    let text = error.to_string();
    assert!(text.starts_with("CLUSTER_AUTHORIZATION_FAILED: Not allowed to Create. The user is known"), "{text}");
}

#[test]
fn authentication_error_names_server_user_and_mechanism() {
    let text = context()
        .krafka_error(&KrafkaError::auth("SASL authentication failed: SaslAuthenticationFailed - "))
        .to_string();
    for part in ["b1:9093", "alice", "SCRAM-SHA-512", "password"] {
        assert!(text.contains(part), "{part} in {text}");
    }
}

#[test]
fn tls_error_says_what_to_do() {
    for (cause, hint) in [
        ("invalid peer certificate: UnknownIssuer", "not signed by the CA"),
        ("invalid peer certificate: certificate not valid for name \"x\"", "set the TLS server name"),
        ("invalid peer certificate: Other(OtherError(UnsupportedCertVersion))", "X.509 version 1"),
        ("received corrupt message of type InvalidContentType", "does not speak TLS"),
    ] {
        let io = std::io::Error::other(cause);
        let krafka = KrafkaError::auth_with_source(format!("TLS handshake failed: {cause}"), io);
        for error in
            [context().krafka_error(&krafka), context().connection_error(ConnectionError::Tls(cause.to_owned()))]
        {
            assert!(matches!(error, Error::Tls { .. }), "{error:?}");
            assert!(error.to_string().contains(hint), "{error}");
        }
    }
}

#[test]
fn missing_leader_is_not_blamed_on_the_bootstrap_servers() {
    for code in [ErrorCode::NotLeaderOrFollower, ErrorCode::LeaderNotAvailable, ErrorCode::NotCoordinator] {
        let text = BrokerError { code, message: None }.to_string();
        assert!(text.contains("failover") && !text.contains("bootstrap"), "{text}");
    }
}

#[test]
fn unreachable_error_lists_each_server_with_its_cause() {
    let tried = vec![
        UnreachableServer { server: "a:1".to_owned(), cause: UnreachableCause::Other("timed out".to_owned()) },
        UnreachableServer { server: "b:2".to_owned(), cause: UnreachableCause::Reset },
    ];
    let text = Error::Unreachable { tried }.to_string();
    assert!(text.contains("a:1 (timed out), b:2 (connection reset)"), "{text}");
    assert!(text.contains("limits.connections"), "{text}");
}

#[test]
fn ssh_error_with_line_to_copy_ends_with_that_line() {
    for (message, end) in
        [("it refuses", "it refuses."), ("It refuses.", "It refuses."), ("add:\nbastion AAAA", "add:\nbastion AAAA\n")]
    {
        let text = Error::Ssh(SshError::HostKey(message.to_owned())).to_string();
        assert!(text.ends_with(end), "{text:?}");
    }
}

#[test]
fn transient_errors_are_those_that_waiting_heals() {
    let broker = |code| Error::Broker(BrokerError { code, message: None });
    assert!(broker(ErrorCode::CoordinatorLoadInProgress).is_transient());
    assert!(!broker(ErrorCode::UnknownTopicOrPartition).is_transient());
    assert!(broker(ErrorCode::UnknownTopicOrPartition).is_not_found());
    assert!(!broker(ErrorCode::TopicAuthorizationFailed).is_transient());
    assert!(Error::Ssh(SshError::Unreachable("it starts".to_owned())).is_transient());
    assert!(!Error::Ssh(SshError::Login("no key".to_owned())).is_transient());
}
