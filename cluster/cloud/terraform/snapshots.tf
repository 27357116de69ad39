# Scheduled snapshots of the claims' volumes, by Data Lifecycle Manager. The servers' volumes must never be copied in this way.

resource "aws_iam_role" "snapshots" {
  count = var.volume_snapshots == null ? 0 : 1
  name  = "${local.id}-snapshots"
  tags  = local.tags
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "dlm.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy_attachment" "snapshots" {
  count      = length(aws_iam_role.snapshots)
  role       = aws_iam_role.snapshots[0].name
  policy_arn = "arn:${data.aws_partition.current.partition}:iam::aws:policy/service-role/AWSDataLifecycleManagerServiceRole"
}

resource "aws_iam_role_policy" "snapshots" {
  count = local.has_keys ? length(aws_iam_role.snapshots) : 0
  name  = "seaworthy"
  role  = aws_iam_role.snapshots[0].id
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [for statement in local.key_statements.volumes : merge(statement, { Effect = "Allow" })]
  })
}

resource "aws_dlm_lifecycle_policy" "claims" {
  count              = length(aws_iam_role.snapshots)
  description        = "Volumes of the claims of ${local.id}"
  execution_role_arn = aws_iam_role.snapshots[0].arn
  # A policy's tag keys allow fewer characters than those of other resources. Snapshots copy all tags from volumes.
  tags = { for key, value in local.tags : key => value if can(regex("^[a-zA-Z0-9+=._:/-]+$", key)) }

  policy_details {
    resource_types = ["VOLUME"]
    target_tags    = { "seaworthy.dev/snapshots" = local.id }

    schedule {
      name      = "claims"
      copy_tags = true
      create_rule {
        interval      = var.volume_snapshots.interval_hours
        interval_unit = "HOURS"
      }
      retain_rule {
        interval      = var.volume_snapshots.retention_days
        interval_unit = "DAYS"
      }
    }
  }

  depends_on = [aws_iam_role_policy_attachment.snapshots, aws_iam_role_policy.snapshots]
}
