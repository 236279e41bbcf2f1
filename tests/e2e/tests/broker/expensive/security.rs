//! The APIs for logins, ACLs, users and quotas.

use std::ops::Range;

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::*;
use lockgate_common::limits::REQUEST_ELEMENTS;
use lockgate_extensions::LOCKGATE_TAG;

use super::fixture::{Fixture, ensure_all, names, numbered, unknown_tags};

cases! {
    long SaslHandshake handshake_with_a_long_mechanism,
    long SaslAuthenticate authenticate_with_many_tags,
    long CreateAcls create_most_acls,
    long DescribeAcls describe_most_acls,
    ci DeleteAcls delete_all_acls_with_each_filter,
    long DeleteAcls delete_no_acl_with_many_filters,
    long AlterUserScramCredentials create_many_users,
    long DescribeUserScramCredentials describe_many_users,
    long DescribeUserScramCredentials describe_unknown_users,
    long AlterClientQuotas set_many_quotas,
    long DescribeClientQuotas describe_many_quotas,
}

/// Kafka's codes in ACLs and their filters.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;

const MAX_ACLS: usize = 200_000;
const MAX_FILTERS: usize = 1_000;
/// The preparations make their changes in parts of this many.
const PART: usize = 10_000;
const USERS: usize = 100_000;
/// A quota has three elements: itself, its entity and its value.
const QUOTAS: usize = REQUEST_ELEMENTS / 3;
const NAME_BYTES: usize = 100;

fn parts(count: usize) -> impl Iterator<Item = Range<usize>> {
    (0..count).step_by(PART).map(move |first| first..count.min(first + PART))
}

fn handshake_with_a_long_mechanism(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&SaslHandshakeRequest::default().with_mechanism(numbered(0, 32_000)), 1)?;
    ensure!(response.error_code != 0, "the mechanism is accepted");
    Ok(())
}

fn authenticate_with_many_tags(fixture: &mut Fixture) -> Result<()> {
    let request = SaslAuthenticateRequest::default().with_unknown_tagged_fields(unknown_tags());
    fixture.refused_because(&request, 2, "bytes exceed the limit")
}

fn create_acls_request(numbers: Range<usize>) -> CreateAclsRequest {
    let acl = AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_pattern_type(LITERAL)
        .with_principal("User:app".into())
        .with_host("*".into())
        .with_operation(READ)
        .with_permission_type(ALLOW);
    let acls = numbers.map(|number| acl.clone().with_resource_name(numbered(number, NAME_BYTES)));
    CreateAclsRequest::default().with_creations(acls.collect())
}

fn create_acls(fixture: &Fixture, count: usize) -> Result<()> {
    let mut connection = fixture.connect()?;
    for part in parts(count) {
        let response = connection.call(&create_acls_request(part.clone()), 3)?;
        ensure_all(response.results.iter().map(|acl| acl.error_code), part.len(), None)?;
    }
    Ok(())
}

fn create_most_acls(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&create_acls_request(0..MAX_ACLS), 3)?;
    ensure_all(response.results.iter().map(|acl| acl.error_code), MAX_ACLS, None)
}

fn describe_acls_request() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

fn describe_most_acls(fixture: &mut Fixture) -> Result<()> {
    create_acls(fixture, MAX_ACLS)?;
    let response = fixture.answered(&describe_acls_request(), 3)?;
    ensure!(response.resources.len() == MAX_ACLS, "{} ACLs are described", response.resources.len());
    Ok(())
}

/// Has the most filters, which all match the ACLs of `principal`, or all ACLs.
fn delete_acls_request(principal: Option<&'static str>) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(principal.map(Into::into))
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    DeleteAclsRequest::default().with_filters(vec![filter; MAX_FILTERS])
}

/// A request of 8 KB, whose answer would have ten million ACLs.
fn delete_all_acls_with_each_filter(fixture: &mut Fixture) -> Result<()> {
    const ACLS: usize = 10_000;
    create_acls(fixture, ACLS)?;
    let request = delete_acls_request(None);
    let response = fixture.answered(&request, 3)?;
    let codes = response.filter_results.iter().map(|filter| filter.error_code);
    ensure_all(codes, MAX_FILTERS, Some(ResponseError::InvalidRequest))?;

    let left = fixture.connect()?.call(&describe_acls_request(), 3)?.resources.len();
    ensure!(left == ACLS, "{left} ACLs are left after a refusal");
    Ok(())
}

fn delete_no_acl_with_many_filters(fixture: &mut Fixture) -> Result<()> {
    create_acls(fixture, MAX_ACLS)?;
    let response = fixture.answered(&delete_acls_request(Some("User:other")), 3)?;
    ensure_all(response.filter_results.iter().map(|filter| filter.error_code), MAX_FILTERS, None)
}

fn create_users_request(numbers: Range<usize>) -> AlterUserScramCredentialsRequest {
    const SCRAM_SHA_256: i8 = 1;
    let user = ScramCredentialUpsertion::default()
        .with_mechanism(SCRAM_SHA_256)
        .with_iterations(4096)
        .with_salt(Bytes::from_static(&[1; 32]))
        .with_salted_password(Bytes::from_static(&[2; 32]));
    let users = numbers.map(|number| user.clone().with_name(numbered(number, NAME_BYTES)));
    AlterUserScramCredentialsRequest::default().with_upsertions(users.collect())
}

fn create_many_users(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&create_users_request(0..USERS), 0)?;
    ensure_all(response.results.iter().map(|user| user.error_code), USERS, None)
}

fn describe_many_users(fixture: &mut Fixture) -> Result<()> {
    let mut connection = fixture.connect()?;
    for part in parts(USERS) {
        let response = connection.call(&create_users_request(part.clone()), 0)?;
        ensure_all(response.results.iter().map(|user| user.error_code), part.len(), None)?;
    }

    let request = DescribeUserScramCredentialsRequest::default().with_unknown_tagged_field(LOCKGATE_TAG, Bytes::new());
    let response = fixture.answered(&request, 0)?;
    ensure!(response.results.len() >= USERS, "{} users are described", response.results.len());
    Ok(())
}

/// The answer has each name twice.
fn describe_unknown_users(fixture: &mut Fixture) -> Result<()> {
    let users = names(REQUEST_ELEMENTS, 390).map(|name| UserName::default().with_name(name));
    let response =
        fixture.answered(&DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect())), 0)?;
    ensure_all(
        response.results.iter().map(|user| user.error_code),
        REQUEST_ELEMENTS,
        Some(ResponseError::ResourceNotFound),
    )
}

fn set_quotas_request(numbers: Range<usize>) -> AlterClientQuotasRequest {
    let value = OpData::default().with_key("producer_byte_rate".into()).with_value(1e6);
    let entries = numbers.map(|number| {
        let entity =
            EntityData::default().with_entity_type("user".into()).with_entity_name(Some(numbered(number, NAME_BYTES)));
        EntryData::default().with_entity(vec![entity]).with_ops(vec![value.clone()])
    });
    AlterClientQuotasRequest::default().with_entries(entries.collect())
}

fn set_many_quotas(fixture: &mut Fixture) -> Result<()> {
    let response = fixture.answered(&set_quotas_request(0..QUOTAS), 1)?;
    ensure_all(response.entries.iter().map(|entry| entry.error_code), QUOTAS, None)
}

fn describe_many_quotas(fixture: &mut Fixture) -> Result<()> {
    let mut connection = fixture.connect()?;
    for part in parts(QUOTAS) {
        let response = connection.call(&set_quotas_request(part.clone()), 1)?;
        ensure_all(response.entries.iter().map(|entry| entry.error_code), part.len(), None)?;
    }

    let described = fixture.answered(&DescribeClientQuotasRequest::default(), 1)?.entries.unwrap_or_default().len();
    ensure!(described == QUOTAS, "{described} quotas are described");
    Ok(())
}
