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
        let cases = [
            ("s3://a/b", "s3://a/b?region=eu-west-1", true),
            ("s3://a/b?region=us-east-1", "s3://a/b/?region=eu-west-1", true),
            ("s3://a/b?region=x&endpoint=http://e", "s3://a/b?endpoint=http://e/&region=y", true),
            ("s3://a/b", "s3://a/b?region=cn-north-1", true),
            ("file:///srv/a/", "file:///srv/a", true),
            ("s3://a/b?region=eu-west-1", "s3://a/b?region=cn-north-1", false),
            ("s3://a/b?region=x", "s3://a/c?region=x", false),
            ("s3://a/b", "gs://a/b", false),
            ("s3://a/b?endpoint=http://e", "s3://a/b?endpoint=http://f", false),
            ("s3://a/b?endpoint=http://e", "s3://a/b", false),
        ];
        for (one, other, expected) in cases {
            assert_eq!(
                (is_same_cluster(one, other), is_same_cluster(other, one)),
                (expected, expected),
                "{one} {other}"
            );
        }
    }
}
