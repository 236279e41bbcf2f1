//! Sets the end of the pause of retention when a restored cluster first starts, which may be long after the restore.

use std::convert::Infallible;

use lockgate_catalog::record::RetentionPause;
use lockgate_catalog::{Catalog, CatalogError, CatalogImage, CatalogRecord, ChangeError, Restored};

use crate::limits::RESTORE_RETENTION_PAUSE_MS;

/// Does nothing unless this is the first start of a restored cluster.
pub(super) async fn limit_retention_pause(catalog: &Catalog, now_ms: i64) -> Result<(), CatalogError> {
    let change = catalog.change(|image| Ok::<_, Infallible>((Vec::from_iter(limiting_record(image, now_ms)), ())));
    change.await.map_err(|ChangeError::Catalog(error)| error)
}

fn limiting_record(image: &CatalogImage, now_ms: i64) -> Option<CatalogRecord> {
    let restored = image.restored.as_ref()?;
    if restored.retention_pause != RetentionPause::Unlimited {
        return None;
    }

    let retention_pause = RetentionPause::Until(now_ms + RESTORE_RETENTION_PAUSE_MS);
    Some(CatalogRecord::Restored(Restored { retention_pause, ..restored.clone() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn retention_resumes_a_day_after_the_first_start() {
        let retention_pause = RetentionPause::Unlimited;
        let restored = Restored { point: String::new(), at_ms: 0, producer_ids_below: 0, retention_pause };
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::Restored(restored));
        assert!(image.retention_resumes_ms(7 * DAY_MS).is_some(), "the time before the start does not count");

        image.apply(&limiting_record(&image, 7 * DAY_MS).expect("this is the first start"));
        assert_eq!(limiting_record(&image, 7 * DAY_MS + 1), None, "a later controller does not extend the pause");
        assert_eq!(image.retention_resumes_ms(8 * DAY_MS - 1), Some(8 * DAY_MS));
        assert_eq!(image.retention_resumes_ms(8 * DAY_MS), None);
    }

    #[test]
    fn upgrade_of_a_restored_cluster_pauses_nothing() {
        let stored = r#"{"type": "restored", "point": "p", "at_ms": 5, "producer_ids_below": 0}"#;
        let mut image = CatalogImage::default();
        image.apply(&serde_json::from_str(stored).expect("a record"));
        assert_eq!(limiting_record(&image, 6), None);
        assert_eq!(image.retention_resumes_ms(6), None);
    }
}
