# Through an SSH host

# For brokers in a private network. The host resolves their names and connects to them, so it needs no other program than
# sshd. Keys, known hosts and jump hosts come from ~/.ssh and the SSH agent, unless they are set here.
provider "lockgate" {
  cluster = "s3://acme-events/prod"

  ssh = {
    host = "admin@bastion.example"
  }
}
