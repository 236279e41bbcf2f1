//! Encoding of quota usages and shares, as lists of equal length: these are smaller than repeated messages.
//!
//! In the messages, `allowances` has the ids of the quotas, `waits` says whether a client was throttled, and `parts`
//! has the fractions of the quotas that a broker may use.

use lockgate_auth::quota::{QuotaShare, QuotaUsage};
use lockgate_cluster_state::Incarnation;
use lockgate_common::limits;

use super::{MalformedMessage, PROTOCOL, incarnation, proto, uuid_bytes};

pub(in crate::rpc) fn usages_request(broker: Incarnation, usages: &[QuotaUsage]) -> proto::ShareQuotasRequest {
    proto::ShareQuotasRequest {
        version: PROTOCOL,
        broker: uuid_bytes(broker.0),
        allowances: usages.iter().map(|usage| usage.quota).collect(),
        used: usages.iter().map(|usage| usage.used).collect(),
        waits: usages.iter().map(|usage| usage.throttled).collect(),
    }
}

/// Decodes the reporting broker, and its usage of each quota.
pub(in crate::rpc) fn usages(
    request: proto::ShareQuotasRequest,
) -> Result<(Incarnation, Vec<QuotaUsage>), MalformedMessage> {
    let proto::ShareQuotasRequest { broker, allowances, used, waits, .. } = request;
    if allowances.len() > limits::QUOTA_REPORTED {
        return Err(MalformedMessage::new("allowances", "has too many entries"));
    }
    if used.len() != allowances.len() || waits.len() != allowances.len() {
        return Err(MalformedMessage::new("used", "must have as many entries as allowances"));
    }
    if used.iter().any(|used| !used.is_finite() || *used < 0.0) {
        return Err(MalformedMessage::new("used", "is not a valid fraction of a rate"));
    }

    let usages = (0..allowances.len())
        .map(|index| QuotaUsage { quota: allowances[index], used: used[index], throttled: waits[index] })
        .collect();
    Ok((incarnation("broker", &broker)?, usages))
}

impl From<Vec<QuotaShare>> for proto::ShareQuotasResponse {
    fn from(shares: Vec<QuotaShare>) -> Self {
        let (allowances, parts) = shares.into_iter().map(|share| (share.quota, share.fraction)).unzip();
        Self { allowances, parts }
    }
}

/// Decodes the shares. An invalid one is left out, and the broker then uses an equal share of that quota.
pub(in crate::rpc) fn parts(response: proto::ShareQuotasResponse) -> Vec<QuotaShare> {
    response
        .allowances
        .into_iter()
        .zip(response.parts)
        .map(|(quota, fraction)| QuotaShare { quota, fraction })
        .filter(|share| (0.0..=1.0).contains(&share.fraction))
        .collect()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn usages_round_trip_and_invalid_ones_are_refused() {
        let broker = Incarnation(Uuid::from_u128(3));
        let sent = [
            QuotaUsage { quota: u64::MAX, used: 0.25, throttled: true },
            QuotaUsage { quota: 1, used: 7.5, throttled: false },
        ];
        let request = usages_request(broker, &sent);
        assert_eq!(usages(request.clone()), Ok((broker, sent.to_vec())));
        let changed = |change: fn(&mut proto::ShareQuotasRequest)| {
            let mut request = request.clone();
            change(&mut request);
            usages(request).is_err()
        };
        assert!(changed(|request| request.used[0] = f32::NAN) && changed(|request| request.used[0] = -1.0));
        assert!(changed(|request| request.waits.truncate(1)) && changed(|request| request.broker.clear()));
        assert!(changed(|request| {
            let many = limits::QUOTA_REPORTED + 1;
            request.allowances = vec![1; many];
            request.used = vec![0.0; many];
            request.waits = vec![false; many];
        }));
        let told = vec![QuotaShare { quota: 1, fraction: 0.5 }, QuotaShare { quota: 2, fraction: 1.5 }];
        assert_eq!(parts(told.clone().into()), told[..1]);
    }
}
