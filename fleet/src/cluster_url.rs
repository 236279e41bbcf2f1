//! Compares the URLs of clusters.

/// The region prefixes of AWS's special partitions, such as China and GovCloud. Each has its own bucket names.
const AWS_PARTITION_PREFIXES: [&str; 4] = ["cn-", "us-gov-", "us-iso", "eusc-"];

/// Whether two URLs lead to the same data. Within one AWS partition, the region only says where to send requests.
pub fn is_same_cluster(one: &str, other: &str) -> bool {
    if without_options(one) != without_options(other) || option(one, "endpoint=") != option(other, "endpoint=") {
        return false;
    }

    match (option(one, "region="), option(other, "region=")) {
        (Some(one_region), Some(other_region)) => aws_partition(one_region) == aws_partition(other_region),
        // A URL without a region matches any region.
        _ => true,
    }
}

/// `None` for the standard partition.
fn aws_partition(region: &str) -> Option<&'static str> {
    AWS_PARTITION_PREFIXES.into_iter().find(|prefix| region.starts_with(prefix))
}

fn without_options(url: &str) -> &str {
    url.split_once('?').map_or(url, |(place, _)| place).trim_end_matches('/')
}

/// The value of the query parameter that starts with `prefix`, such as `region=`.
fn option<'a>(url: &'a str, prefix: &str) -> Option<&'a str> {
    let (_, query) = url.split_once('?')?;
    let value = query.split('&').find_map(|option| option.strip_prefix(prefix))?;
    Some(value.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_same_cluster_ignores_region_and_spelling() {
        let same_clusters = [
            ("s3://a/b", "s3://a/b?region=eu-west-1"),
            ("s3://a/b?region=us-east-1", "s3://a/b/?region=eu-west-1"),
            ("s3://a/b?region=x&endpoint=http://e", "s3://a/b?endpoint=http://e/&region=y"),
            ("s3://a/b", "s3://a/b?region=cn-north-1"),
            ("file:///srv/a/", "file:///srv/a"),
        ];
        let different_clusters = [
            ("s3://a/b?region=eu-west-1", "s3://a/b?region=cn-north-1"),
            ("s3://a/b?region=x", "s3://a/c?region=x"),
            ("s3://a/b", "gs://a/b"),
            ("s3://a/b?endpoint=http://e", "s3://a/b?endpoint=http://f"),
            ("s3://a/b?endpoint=http://e", "s3://a/b"),
        ];
        for (one, other) in same_clusters {
            assert!(is_same_cluster(one, other) && is_same_cluster(other, one), "{one} {other}");
        }
        for (one, other) in different_clusters {
            assert!(!is_same_cluster(one, other) && !is_same_cluster(other, one), "{one} {other}");
        }
    }
}
