use lockgate_catalog::CatalogRecord;
use uuid::Uuid;

use super::creation::CollisionKeys;
use super::*;

#[test]
fn partition_limit_holds_when_one_broker_fails() {
    assert_eq!([1, 2, 3].map(|brokers| partition_limit(brokers).0), [200_000, 200_000, 400_000]);
}

#[test]
fn manual_assignment_needs_existing_brokers() {
    let check = |brokers: &[i32], known: &[i32]| {
        check_replicas(&brokers.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>(), known)
    };
    check(&[7], &[7]).unwrap();
    check(&[3, 1], &[1, 2, 3]).unwrap();
    assert!(check(&[], &[7]).unwrap_err().contains("no replica"));
    assert!(check(&[7, 8], &[7]).unwrap_err().contains("broker 8, which does not exist"));
    assert!(check(&[1, 2, 1], &[1, 2, 3]).unwrap_err().contains("broker 1 more than once"));
}

#[test]
fn topic_names_collide_with_cluster_and_request() {
    let name = |text| TopicName::parse(text).unwrap();
    let mut image = CatalogImage::default();
    for (id, text) in [(1, "a.b"), (2, "plain")] {
        let topic = Topic {
            id: Uuid::from_u128(id),
            name: name(text),
            partitions: 1,
            replication_factor: 1,
            configs: BTreeMap::new(),
            shards: Vec::new(),
            holder: None,
            mirror: None,
        };
        image.apply(&CatalogRecord::Topic(topic));
    }
    let mut collision_keys = CollisionKeys::new(&image, ["other", "a_b"].into_iter());
    assert_eq!(collision_keys.colliding(&name("a_b")), Some(&name("a.b")));
    assert_eq!(collision_keys.colliding(&name("a.b")), None, "a topic does not collide with itself");
    assert_eq!(collision_keys.colliding(&name("c.d")), None);
    collision_keys.add(&name("c_d"));
    assert_eq!(collision_keys.colliding(&name("c.d")), Some(&name("c_d")));
}
