//! The assignment of partitions to the shards of a cluster. With a single broker there are no shards.

use std::convert::Infallible;
use std::sync::Arc;

use lockgate_log::store::PartitionId;

use super::{Catalog, CatalogError, CatalogImage, CatalogRecord, ChangeError, Topic};

impl Topic {
    pub fn shard(&self, index: i32) -> Option<u32> {
        self.shards.get(usize::try_from(index).ok()?).copied()
    }

    pub fn partition_id(&self, index: i32) -> PartitionId {
        PartitionId { topic: self.id, index }
    }
}

impl Catalog {
    /// Adds data shards until there are `count`. Shards are never removed.
    pub async fn add_data_shards(&self, count: u32) -> Result<(), CatalogError> {
        let change = self.change(|image| {
            let adds_shards = image.data_shards < count;
            let records = if adds_shards { vec![CatalogRecord::DataShards { count }] } else { Vec::new() };
            Ok::<_, Infallible>((records, adds_shards))
        });

        let has_added_shards = change.await.map_err(|ChangeError::Catalog(error)| error)?;
        if has_added_shards {
            tracing::info!(count, "data shards added");
        }
        Ok(())
    }
}

impl CatalogImage {
    /// The shard of a partition; `None` if the partition does not exist or there are no shards.
    pub fn shard_of(&self, id: PartitionId) -> Option<u32> {
        self.stored_topic(id.topic)?.shard(id.index)
    }

    /// All partitions of a shard, including those of retained topics.
    pub fn partitions_of_shard(&self, shard: u32) -> Vec<(PartitionId, &Arc<Topic>)> {
        if !self.shard_loads.contains_key(&shard) {
            return Vec::new();
        }

        let mut partitions = Vec::new();
        for topic in self.stored_topics() {
            for (index, &its_shard) in (0..).zip(&topic.shards) {
                if its_shard == shard {
                    partitions.push((topic.partition_id(index), topic));
                }
            }
        }
        partitions
    }

    /// Updates the number of partitions in each shard. `before` and `after` have the shard of each partition that a change affects.
    pub(super) fn update_shard_loads(&mut self, before: &[u32], after: &[u32]) {
        if before == after {
            return;
        }

        let loads = Arc::make_mut(&mut self.shard_loads);
        for shard in after {
            *loads.entry(*shard).or_default() += 1;
        }
        for shard in before {
            if let Some(load) = loads.get_mut(shard) {
                *load -= 1;
                if *load == 0 {
                    loads.remove(shard);
                }
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use uuid::Uuid;

    use super::*;
    use crate::TopicName;

    pub(crate) fn topic(id: u128, shards: &[u32]) -> Topic {
        Topic {
            id: Uuid::from_u128(id),
            name: TopicName::parse(&format!("topic-{id}")).expect("a name"),
            partitions: shards.len() as i32,
            replication_factor: 3,
            configs: BTreeMap::new(),
            shards: shards.to_vec(),
            holder: None,
            mirror: None,
        }
    }

    #[test]
    fn image_finds_partitions_of_shard_and_shard_of_partition() {
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::Topic(topic(1, &[2, 1, 2])));
        image.apply(&CatalogRecord::Topic(topic(2, &[3])));
        let id = |topic, index| PartitionId { topic: Uuid::from_u128(topic), index };
        assert_eq!(image.shard_of(id(1, 1)), Some(1));
        for unknown in [id(1, 3), id(1, -1), id(3, 0)] {
            assert_eq!(image.shard_of(unknown), None);
        }
        let of = |image: &CatalogImage, shard| -> Vec<_> {
            image.partitions_of_shard(shard).into_iter().map(|(id, topic)| (id, topic.name.to_string())).collect()
        };
        assert_eq!(of(&image, 2), [(id(1, 0), "topic-1".to_owned()), (id(1, 2), "topic-1".to_owned())]);
        assert_eq!(of(&image, 4), []);
        image.apply(&CatalogRecord::Topic(topic(1, &[2, 1, 2, 4])));
        assert_eq!(of(&image, 4), [(id(1, 3), "topic-1".to_owned())]);
        assert_eq!(*image.shard_loads, [(1, 1), (2, 2), (3, 1), (4, 1)].into());
        image.apply(&CatalogRecord::TopicDeleted { id: Uuid::from_u128(1) });
        image.apply(&CatalogRecord::DataShards { count: 3 });
        assert_eq!(*image.shard_loads, [(3, 1)].into());
        assert_eq!(*image.deleted_topics, [Uuid::from_u128(1)]);
        let mut copy = CatalogImage::default();
        for record in &image.snapshot() {
            copy.apply(record);
        }
        assert_eq!(copy, image);
    }

    #[test]
    fn topic_without_shards_is_stored_without_the_field() {
        let mut single = topic(1, &[]);
        single.partitions = 1;
        let json = serde_json::to_string(&single).expect("JSON");
        assert!(!json.contains("shards"), "{json}");
        assert_eq!(serde_json::from_str::<Topic>(&json).expect("read"), single);
        let json = serde_json::to_string(&topic(1, &[4])).expect("JSON");
        assert!(json.contains(r#""shards":[4]"#), "{json}");
    }
}
