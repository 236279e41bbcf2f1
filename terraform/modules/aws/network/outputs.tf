output "network_id" {
  description = "Id of the VPC."
  value       = aws_vpc.this.id
}

output "cidr" {
  description = "CIDR block of the network."
  value       = aws_vpc.this.cidr_block
}

output "subnet_ids" {
  description = "Ids of the subnets."
  # The ids come from the associations, so that machines are created after their route to the internet, and deleted before it.
  value = aws_route_table_association.this[*].subnet_id
}

output "route_table_ids" {
  description = "Ids of the subnets' route tables."
  value       = [aws_route_table.this.id]
}
