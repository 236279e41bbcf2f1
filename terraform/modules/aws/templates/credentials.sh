get() { curl --silent --show-error --fail --connect-timeout 10 --max-time 600 "$@"; }
token=$(get --request PUT --header 'X-aws-ec2-metadata-token-ttl-seconds: 60' http://169.254.169.254/latest/api/token)
metadata() {
  printf 'header = "X-aws-ec2-metadata-token: %s"' "$token" | get --config - "http://169.254.169.254/latest/meta-data/$1"
}
role=$(metadata iam/security-credentials/)
credentials=$(metadata "iam/security-credentials/$role")
value() { printf %s "$credentials" | sed -n "s/.*\"$1\" *: *\"\([^\"]*\)\".*/\1/p"; }
