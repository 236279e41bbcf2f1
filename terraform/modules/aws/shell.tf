# Shells through Session Manager. Images built with Packer have its agent, and Debian's image does not.

locals {
  # The agent is in one of AWS's own buckets, which machines without internet access reach through the gateway endpoint.
  shell_agent_url = "https://${local.s3_host}/amazon-ssm-${local.region}/latest/debian_${local.is_arm ? "arm64" : "amd64"}/amazon-ssm-agent.deb"

  shell_units = var.shell_access ? {
    "ssm-agent-install.service" = templatefile("${path.module}/templates/ssm-agent-install.service.tftpl", {
      shell_agent_url = local.shell_agent_url
    })
  } : {}
}
