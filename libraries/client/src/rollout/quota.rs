//! Advice for a rollout that has timed out because machines are missing: which quota Lockgate's Terraform modules need in
//! each cloud, and which commands show why a machine was not created.

/// The parts of the advice that differ between clouds.
struct CloudAdvice {
    machine_quotas: &'static str,
    extra_machines_of_upgrade: &'static str,
    /// The commands and pages that show refused machines and a machine's console.
    diagnostic_commands: String,
}

/// The advice for the cloud that the URL `cluster_url` belongs to. `None` if it is not a URL in AWS, Azure or Google Cloud.
pub(super) fn quota_advice(cluster_url: &str) -> Option<String> {
    let (base_url, query) = cluster_url.split_once('?').unwrap_or((cluster_url, ""));
    // With a custom endpoint, the scheme does not tell which cloud runs the store.
    if query_parameter(query, "endpoint").is_some() {
        return None;
    }

    let (scheme, path) = base_url.split_once("://")?;
    // The modules use one name for the group of machines and for the prefix in the bucket, which ends the URL's path.
    // Words in capitals are placeholders for the user to fill in.
    let name = path.trim_end_matches('/').rsplit_once('/').map_or("NAME", |(_, name)| name);
    let CloudAdvice { machine_quotas, extra_machines_of_upgrade, diagnostic_commands } = match scheme {
        "s3" => aws_advice(name, query_parameter(query, "region").unwrap_or("REGION")),
        "az" => azure_advice(name),
        "gs" => gcp_advice(name),
        _ => return None,
    };

    Some(format!(
        "If Lockgate's Terraform module creates the machines: a machine that the cloud refuses, or on which the installation fails, \
         leaves no reason in the bucket. An apply needs the vCPUs of all brokers, the jump host and the monitoring machine, and an \
         upgrade those of {extra_machines_of_upgrade}. They count against {machine_quotas}. Refused machines and a machine's console are shown by:\n{diagnostic_commands}"
    ))
}

fn query_parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn aws_advice(name: &str, region: &str) -> CloudAdvice {
    CloudAdvice {
        machine_quotas: "the EC2 quota \"Running On-Demand Standard (A, C, D, H, I, M, R, T, Z) instances\" (L-1216C47A in \
                Service Quotas). The free plan also allows only some machine types",
        extra_machines_of_upgrade: "one more broker",
        diagnostic_commands: format!(
            "  aws autoscaling describe-scaling-activities --auto-scaling-group-name {name} --region {region}\n  \
             aws ec2 get-console-output --latest --instance-id ID --region {region}"
        ),
    }
}

fn azure_advice(name: &str) -> CloudAdvice {
    CloudAdvice {
        machine_quotas: "the quota \"Total Regional vCPUs\" and that of the machine type's family, which may be 0 in a new \
                subscription. Without spare quota, an upgrade restarts the old machines with their old settings",
        extra_machines_of_upgrade: "one more broker",
        diagnostic_commands: format!(
            "  az vm list-usage --location REGION --output table\n  \
             az vmss rolling-upgrade get-latest --resource-group GROUP --name {name}\n  \
             az monitor activity-log list --resource-group GROUP --status Failed\n  \
             \"Boot diagnostics\" of an instance of the scale set {name}, in the portal"
        ),
    }
}

fn gcp_advice(name: &str) -> CloudAdvice {
    CloudAdvice {
        machine_quotas: "the quota CPUS_ALL_REGIONS, and the region's quota for the machine type's family, such as CPUS or \
                N2D_CPUS",
        extra_machines_of_upgrade: "three more brokers",
        diagnostic_commands: format!(
            "  gcloud compute instance-groups managed list-errors {name} --region REGION\n  \
             gcloud compute instances get-serial-port-output MACHINE"
        ),
    }
}
