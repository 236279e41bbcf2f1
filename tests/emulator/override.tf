# Copied into the examples: uses AWS_ENDPOINT_URL instead of AWS, and omits what the emulator lacks.

provider "aws" {
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_region_validation      = true
  s3_use_path_style           = true

  # This counts attempts. On a busy machine, AWS's SDK sometimes closes a connection while it reads the response.
  max_retries = 3
}
