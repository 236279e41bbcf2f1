//! Where a cloud shows why a machine of the Terraform modules is missing, and the quota that the modules need.

/// The parts of the advice that differ between clouds.
struct CloudAdvice {
    quota: &'static str,
    /// The additional machines that an upgrade needs.
    surge: &'static str,
    /// The commands and pages that show refused machines and a machine's console.
    places: String,
}

/// Advice about the quota of machines, for a cluster in a cloud's own object store; `None` for other URLs, and for addresses.
pub(super) fn quota_advice(cluster: &str) -> Option<String> {
    let (place, parameters) = cluster.split_once('?').unwrap_or((cluster, ""));
    let parameter = |name: &str| parameters.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    if parameter("endpoint").is_some() {
        return None;
    }

    let (scheme, path) = place.split_once("://")?;
    // The modules give the prefix and the group of machines the same name.
    let name = path.trim_end_matches('/').rsplit_once('/').map_or("NAME", |(_, name)| name);
    let CloudAdvice { quota, surge, places } = match scheme {
        "s3" => aws_advice(name, parameter("region").unwrap_or("REGION")),
        "az" => azure_advice(name),
        "gs" => gcp_advice(name),
        _ => return None,
    };

    Some(format!(
        "If Lockgate's Terraform module creates the machines: a machine that the cloud refuses, or on which the installation fails, \
         leaves no reason in the bucket. An apply needs the vCPUs of all brokers, the jump host and the monitoring machine, and an \
         upgrade those of {surge}. They count against {quota}. Refused machines and a machine's console are shown by:\n{places}"
    ))
}

fn aws_advice(name: &str, region: &str) -> CloudAdvice {
    CloudAdvice {
        quota: "the EC2 quota \"Running On-Demand Standard (A, C, D, H, I, M, R, T, Z) instances\" (L-1216C47A in \
                Service Quotas). The free plan also allows only some machine types",
        surge: "one more broker",
        places: format!(
            "  aws autoscaling describe-scaling-activities --auto-scaling-group-name {name} --region {region}\n  \
             aws ec2 get-console-output --latest --instance-id ID --region {region}"
        ),
    }
}

fn azure_advice(name: &str) -> CloudAdvice {
    CloudAdvice {
        quota: "the quota \"Total Regional vCPUs\" and that of the machine type's family, which may be 0 in a new \
                subscription. Without spare quota, an upgrade restarts the old machines with their old settings",
        surge: "one more broker",
        places: format!(
            "  az vm list-usage --location REGION --output table\n  \
             az vmss rolling-upgrade get-latest --resource-group GROUP --name {name}\n  \
             az monitor activity-log list --resource-group GROUP --status Failed\n  \
             \"Boot diagnostics\" of an instance of the scale set {name}, in the portal"
        ),
    }
}

fn gcp_advice(name: &str) -> CloudAdvice {
    CloudAdvice {
        quota: "the quota CPUS_ALL_REGIONS, and the region's quota for the machine type's family, such as CPUS or \
                N2D_CPUS",
        surge: "three more brokers",
        places: format!(
            "  gcloud compute instance-groups managed list-errors {name} --region REGION\n  \
             gcloud compute instances get-serial-port-output MACHINE"
        ),
    }
}
