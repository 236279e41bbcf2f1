use super::super::s3::{RegionError, fetch_region};
use super::*;

async fn region_for(status: &'static str) -> Result<String, RegionError> {
    let server = MockServer::start(move |_| (status.to_owned(), String::new())).await;
    fetch_region(&server.address).await
}

#[tokio::test]
async fn region_is_read_from_any_response() {
    let region = Ok("eu-central-1".to_owned());
    for status in ["200 OK", "301 Moved Permanently", "403 Forbidden"] {
        let answer = format!("{status}\r\nx-amz-bucket-region: eu-central-1");
        let server = MockServer::start(move |_| (answer.clone(), String::new())).await;
        assert_eq!(fetch_region(&server.address).await, region, "{status}");
        assert!(server.requests()[0].starts_with("HEAD / "));
    }
    assert_eq!(region_for("404 Not Found").await, Err(RegionError::NoBucket));
    assert_eq!(region_for("403 Forbidden").await, Err(RegionError::NoRegionHeader));
    assert!(
        matches!(fetch_region("http://127.0.0.1:1").await, Err(RegionError::Unreachable(reason)) if reason.contains("refused"))
    );
}
