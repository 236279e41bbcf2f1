use futures_util::TryStreamExt;
use lockgate_cluster_state::journal::JournalMember;

use super::*;

fn part(durable: u64, writes: &[(u64, &'static str)]) -> JournalPart {
    let writes = writes.iter().map(|(sequence, write)| (*sequence, Bytes::from_static(write.as_bytes())));
    JournalPart { durable, writes: writes.collect() }
}

#[tokio::test]
async fn journal_member_keeps_writes_until_a_new_owner_reads_them() {
    let cluster = Cluster::new().await;
    let (owner, member) = (cluster.broker().await, cluster.broker().await);
    let own = Incarnation(Uuid::from_u128(7));
    let to = JournalMember { incarnation: own, address: member.address.clone() };
    let membership = JournalMembership { member: own, shard: 3, epoch: 5, joined: 10 };
    let (parts, receiver) = mpsc::unbounded_channel();
    let parts_sent = stream::unfold(receiver, |mut parts| async move { Some((parts.recv().await?, parts)) });
    let mut held = owner.mesh.keep_writes(&to, membership, parts_sent).await.expect("it joins");
    parts.send(part(10, &[(11, "a"), (12, "b")])).expect("open");
    assert_eq!(held.try_next().await.expect("an answer"), Some(12));
    parts.send(part(11, &[(13, "c")])).expect("open");
    assert_eq!(held.try_next().await.expect("an answer"), Some(13));

    let request = TailRequest { shard: 3, epoch: 6, owner: 5, after: 11 };
    let read = owner.mesh.read_writes(&to, request).await.expect("the writes");
    assert_eq!(read, part(0, &[(12, "b"), (13, "c")]).writes);
    parts.send(part(11, &[(14, "d")])).expect("open");
    let refused = held.try_next().await.expect_err("there is a newer owner");
    assert!(refused.to_string().contains("newer owner"), "{refused}");

    let lost: Address = "10.0.0.9:9094".into();
    owner.mesh.forget_broker(&member.address, &lost).await.expect("it knows");
    assert_eq!(*member.handler.forgotten.lock(), [lost]);

    let older = owner.mesh.read_writes(&to, TailRequest { epoch: 5, ..request }).await;
    assert!(matches!(older, Err(TailError::NewerOwner)), "{older:?}");
    let before = JournalMember { incarnation: Incarnation(Uuid::from_u128(6)), ..to.clone() };
    let restarted = owner.mesh.read_writes(&before, request).await;
    assert!(matches!(restarted, Err(TailError::Lost)), "{restarted:?}");
    member.stop().await;
    let stopped = owner.mesh.read_writes(&to, request).await;
    assert!(matches!(stopped, Err(TailError::Unreachable(_))), "{stopped:?}");
    owner.stop().await;
}
