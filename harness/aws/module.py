"""Runs OpenTofu on a copy of the module's own example."""

import base64
import json
import os
import re
import shutil
from pathlib import Path

from commands import MODULE, CommandError, run
from mock_aws import ADDRESS, METADATA_PORT, REGION, URL

EXAMPLE = Path("module/example")


class Module:
    def __init__(self, tools: Path, archive: Path) -> None:
        # The example's folder may hold the state of a real cluster.
        shutil.copytree(MODULE, EXAMPLE.parent, ignore=shutil.ignore_patterns("example"))
        EXAMPLE.mkdir()
        shutil.copy(MODULE / "example/main.tf", EXAMPLE)
        shutil.copy(archive, EXAMPLE / "seaworthy.tar.gz")
        provider = next(tools.glob("conda/plugins/**/terraform-provider-aws*")).parent
        Path("tofurc").write_text(f'provider_installation {{\ndev_overrides {{\n"hashicorp/aws" = "{provider}"\n}}\n}}')
        os.environ["TF_CLI_CONFIG_FILE"] = str(Path("tofurc").resolve())
        run("tofu", "fmt", "-check", "-recursive", "module")
        self.tofu("get")

    def tofu(self, command: str, *flags: str, **variables: object) -> str:
        batch = {"instance_type": "c6i.xlarge", "max_per_zone": 2, "spot": True, "zones": [f"{REGION}b"]}
        settings = {
            "endpoints": {"services": URL, "metadata": f"http://{ADDRESS}:{METADATA_PORT}"},
            "pod_roles": True,
            "node_groups": {
                "general": {
                    "instance_type": "m6i.large",
                    "min_per_zone": 1,
                    "max_per_zone": 5,
                    "zones": [f"{REGION}a"],
                },
                "batch": batch | {"labels": {"work": "batch"}, "taints": {"work": "batch:NoSchedule"}},
            },
        }
        override = {"provider": {"aws": {"s3_use_path_style": True}}, "module": {"cluster": settings | variables}}
        (EXAMPLE / "override.tf.json").write_text(json.dumps(override))
        return run("tofu", f"-chdir={EXAMPLE}", command, "-no-color", *flags)

    def apply(self) -> str:
        """Returns the cluster's ID."""
        self.tofu("apply", "-auto-approve", "-parallelism=30")
        self.tofu("plan", "-detailed-exitcode")
        return self.tofu("output", "-raw", "cluster")

    def check_secrets(self, secrets: list[str]) -> None:
        state = (EXAMPLE / "terraform.tfstate").read_text()
        user_data = [base64.b64decode(text).decode() for text in re.findall(r'"user_data": ?"([^"]+)"', state)]
        assert user_data and not any(secret in text for secret in secrets for text in [state, *user_data])

    def check_plans(self) -> None:
        mistakes: list[tuple[dict[str, object], str]] = [
            ({"zones": [REGION + zone for zone in "bac"]}, "cannot change"),
            ({"server_instance_type": "m0.large"}, "does not offer m0.large"),
        ]
        for variables, message in mistakes:
            try:
                self.tofu("plan", "-refresh=false", **variables)
            except CommandError as error:
                assert message in " ".join(str(error).split()), error
            else:
                raise AssertionError(f"the plan accepts {variables}")
        (EXAMPLE / "next.tar.gz").write_text("another release")
        plan = self.tofu("plan", archive="next.tar.gz")
        changes = set(re.findall(r"# module\.cluster\.(aws_\w+)\.\S+ (?:will|must) be (\w+)", plan))
        updates = {("aws_launch_template", "updated"), ("aws_autoscaling_group", "updated")}
        assert changes == {("aws_s3_object", "replaced"), *updates} and "~ desired_capacity" not in plan, plan

    def destroy(self) -> None:
        self.tofu("destroy", "-auto-approve", "-parallelism=30")
