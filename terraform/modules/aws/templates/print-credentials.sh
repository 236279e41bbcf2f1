printf 'user = "%s:%s"\nheader = "X-Amz-Security-Token: %s"' "$(value AccessKeyId)" "$(value SecretAccessKey)" "$(value Token)"
