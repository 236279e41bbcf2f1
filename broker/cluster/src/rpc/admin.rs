//! Requests to other brokers for administration, quotas, schemas and metrics.

use std::ops::Range;

use bytes::Bytes;
use lockgate_auth::quota::{QuotaShare, QuotaUsage};
use lockgate_cluster_state::journal::{AwaitedMember, MemberReport};
use lockgate_cluster_state::{Address, Incarnation};
use lockgate_extensions::NoticedDamage;
use lockgate_log::store::{Offset, PartitionId};
use lockgate_services::peers::RelayedRequest;
use lockgate_services::schemas::{SchemaLogRequest, SchemaLogResponse};
use serde::Serialize;

use super::PeerError;
use super::mesh::PeerMesh;
use super::wire::{self, JOURNAL_PROTOCOL, PROTOCOL, WireFormat, proto};
use crate::limits::RESTORE_POINT_TIMEOUT;

impl PeerMesh {
    /// Returns the cluster's status as JSON, or `None` if the broker is not the controller.
    pub async fn describe_status(&self, to: &Address) -> Result<Option<Bytes>, PeerError> {
        let request = proto::DescribeStatusRequest { version: PROTOCOL };
        let response =
            self.ask(to, request, |mut client, request| async move { client.describe_status(request).await }).await?;
        Ok(response.status)
    }

    /// Asks a broker for the damage that it has noticed.
    ///
    /// With `saves_memory`, the broker first writes the in-memory data of its shards to new files, to prepare a repair.
    pub async fn describe_damage(&self, to: &Address, saves_memory: bool) -> Result<Vec<NoticedDamage>, PeerError> {
        let request = proto::DescribeDamageRequest { version: PROTOCOL, saves_memory };
        let response =
            self.ask(to, request, |mut client, request| async move { client.describe_damage(request).await }).await?;
        serde_json::from_slice(&response.damage).map_err(|error| PeerError::broken(to, error))
    }

    /// Has another broker do a step of a restore point. Request and response are JSON.
    pub async fn exchange_restore_point(&self, to: &Address, request: &impl Serialize) -> Result<Bytes, PeerError> {
        let request = proto::RestorePointMessage { body: serde_json::json!(request).to_string().into() };
        let response = self
            .ask_within(RESTORE_POINT_TIMEOUT, to, request, |mut client, request| async move {
                client.exchange_restore_point(request).await
            })
            .await?;
        Ok(response.body)
    }

    /// Has another broker hand all its shards over, or accept shards again. The inner error is the reason for a refusal.
    pub async fn drain(&self, to: &Address, drain: bool) -> Result<Result<(), String>, PeerError> {
        let request = proto::DrainRequest { version: PROTOCOL, drain };
        let response = self.ask(to, request, |mut client, request| async move { client.drain(request).await }).await?;
        Ok(if response.refusal.is_empty() { Ok(()) } else { Err(response.refusal) })
    }

    /// Tells another broker that the journal members at `lost_address` are lost for good, with their
    /// disks. `live_incarnation` is the process that runs at that address now, if any. It is not declared lost.
    pub async fn forget_broker(
        &self,
        to: &Address,
        lost_address: &Address,
        live_incarnation: Option<Incarnation>,
    ) -> Result<(), PeerError> {
        let request = proto::ForgetMembersRequest {
            version: JOURNAL_PROTOCOL,
            address: lost_address.to_string(),
            running: live_incarnation.map(|incarnation| Bytes::copy_from_slice(incarnation.0.as_bytes())),
        };
        self.ask(to, request, |mut client, request| async move { client.forget_members(request).await }).await?;
        Ok(())
    }

    /// Asks the controller about the journal members that new owners of shards are waiting for.
    ///
    /// With a report, the controller records that member's state and returns only that member, with the time waited so
    /// far. Without one, it returns all members.
    pub async fn await_members(
        &self,
        to: &Address,
        report: Option<&MemberReport>,
    ) -> Result<Vec<AwaitedMember>, PeerError> {
        let request = proto::AwaitMembersRequest { version: JOURNAL_PROTOCOL, report: report.map(WireFormat::encode) };
        let response =
            self.ask(to, request, |mut client, request| async move { client.await_members(request).await }).await?;

        let members: Result<_, _> = response.members.into_iter().map(AwaitedMember::decode).collect();
        members.map_err(|error| PeerError::broken(to, error))
    }

    /// Reports this broker's usage of quotas to the controller, and returns the share of each quota that this broker
    /// may use.
    pub async fn share_quotas(
        &self,
        to: &Address,
        own_incarnation: Incarnation,
        usages: &[QuotaUsage],
    ) -> Result<Vec<QuotaShare>, PeerError> {
        let request = wire::usages_request(own_incarnation, usages);
        let response =
            self.ask(to, request, |mut client, request| async move { client.share_quotas(request).await }).await?;
        Ok(wire::quota_parts(response))
    }

    /// Forwards a client's request. Returns the body of the response, or the reason for a refusal.
    pub async fn answer_client(
        &self,
        to: &Address,
        relayed: &RelayedRequest,
    ) -> Result<Result<Bytes, String>, PeerError> {
        let request = relayed.encode();
        let response =
            self.ask(to, request, |mut client, request| async move { client.answer_client(request).await }).await?;
        Ok(if response.refusal.is_empty() { Ok(response.body) } else { Err(response.refusal) })
    }

    /// Sends a request to the leader of the schema registry's topic. The inner error is the leader's reason for a
    /// refusal.
    pub async fn exchange_schemas(
        &self,
        to: &Address,
        request: &SchemaLogRequest,
    ) -> Result<Result<SchemaLogResponse, String>, PeerError> {
        let response = self
            .ask(to, request.encode(), |mut client, request| async move { client.exchange_schemas(request).await })
            .await?;
        Ok(response.into())
    }

    /// Returns the log start offset and the high watermark of those partitions that the other broker leads.
    pub async fn high_watermarks(
        &self,
        to: &Address,
        mut partitions: Vec<PartitionId>,
    ) -> Result<Vec<(PartitionId, Range<Offset>)>, PeerError> {
        partitions.sort_unstable();
        let request = wire::watermarks_request(&partitions);
        let response =
            self.ask(to, request, |mut client, request| async move { client.high_watermarks(request).await }).await?;
        Ok(wire::watermarks(&partitions, response))
    }
}
