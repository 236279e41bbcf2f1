# The id is the name of the subject. The resource gets its latest version.
terraform import lockgate_schema.orders orders-value
