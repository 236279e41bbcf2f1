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
  # From the associations, because machines need internet access from their start to their end.
  value = aws_route_table_association.this[*].subnet_id
}

output "route_table_ids" {
  description = "Ids of the subnets' route tables."
  value       = [aws_route_table.this.id]
}
