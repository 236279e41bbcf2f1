//! A part of `make conformance`: quick tests of every suite that are expected to pass.

use anyhow::{Result, ensure};
use lockgate_harness::arguments::Brokers;
use lockgate_tools::conformance::expectations::Expectations;
use lockgate_tools::conformance::kafka_python::KafkaPython;
use lockgate_tools::conformance::librdkafka::{GroupProtocol, Librdkafka};
use lockgate_tools::conformance::{Selection, Suite, is_match, list_path, run_and_check};

/// Quick tests of librdkafka, over produce, fetch, groups, offsets and administration. `0001_multiobj` is left out: it fails after one second.
const LIBRDKAFKA: &[&str] = &[
    "0002_unkpart",
    "0012_produce_consume",
    "0013_null_msgs",
    "0017_compression",
    "0019_list_groups",
    "0021_rkt_destroy",
    "0022_consume_batch",
    "0031_get_offsets",
    "0036_partial_fetch",
    "0040_io_event",
    "0063_clusterid",
    "0070_null_empty",
    "0073_headers",
    "0085_headers",
    "0099_commit_metadata",
    "0125_immediate_flush",
    "0140_commit_metadata",
];

/// Tests of groups with the consumer protocol.
const CONSUMER_PROTOCOL: &[&str] =
    &["0018_cgrp_term", "0022_consume_batch", "0029_assign_offset", "0030_offset_commit", "0113_cooperative_rebalance"];

/// Quick tests of kafka-python, without those that give a request or a rebalance only 0.5 to 5 s.
const KAFKA_PYTHON: &[&str] = &[
    "test_create_describe_delete_acls",
    "test_describe_configs",
    "test_create_delete_topics",
    "test_create_partitions",
    "test_delete_records_with_errors",
    "test_paused",
    "test_kafka_consumer_max_bytes_simple",
    "test_kafka_consumer_offsets_for_time$",
    "test_end_to_end",
    "test_idempotent_producer_max_in_flight",
    "test_sasl_integration.py::test_produce_and_consume",
    "test_ssl_handshake",
];

fn check_subset(suite: &dyn Suite, Brokers(brokers): Brokers, patterns: &[&str]) -> Result<()> {
    let list = Expectations::read(&list_path(suite.name(), brokers))?;
    for pattern in patterns {
        let listed = list.passed().any(|test| is_match(test, pattern));
        ensure!(listed, "no test of {} that is listed as passed is called {pattern}", suite.name());
    }
    let patterns = patterns.iter().map(|pattern| pattern.to_string()).collect();
    let selection = Selection { brokers, patterns, ..Selection::default() };
    let summary = run_and_check(suite, &selection)?;
    println!("{}", summary.line(suite.name()));
    ensure!(summary.broken.is_empty(), "not as listed: {:#?}", summary.broken);
    Ok(())
}

/// Tests of kafka-python with three brokers on a bucket.
const CLUSTER: &[&str] = &[
    "test_create_delete_topics",
    "test_create_partitions",
    "test_delete_groups",
    "test_describe_topic_partitions",
    "test_kafka_consumer_offsets_for_time$",
    "test_end_to_end[None]",
    "test_transactional_producer_offsets",
];

// The runs of one suite share their output folder, so they are steps of one test.

#[test]
fn kafka_python_suite_passes() -> Result<()> {
    check_subset(&KafkaPython::built()?, Brokers(1), KAFKA_PYTHON)?;
    check_subset(&KafkaPython::built()?, Brokers(3), CLUSTER)
}

#[test]
fn librdkafka_suite_passes() -> Result<()> {
    check_subset(&Librdkafka::built(GroupProtocol::Classic)?, Brokers(1), LIBRDKAFKA)?;
    check_subset(&Librdkafka::built(GroupProtocol::Consumer)?, Brokers(1), CONSUMER_PROTOCOL)
}
