"""Asks an IAM simulator whether the module's policies allow the recorded requests, and forbid some others."""

import json
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from commands import CALLS, HERE, run
from mock_aws import ACCOUNT, REGION, Mock, Request

CLUSTER_TAG = "seaworthy.dev/cluster"

# Operations that need a permission of another name.
PERMISSIONS = {
    "HeadObject": "GetObject",
    "ListObjectsV2": "ListBucket",
    "CreateMultipartUpload": "PutObject",
    "UploadPart": "PutObject",
    "CompleteMultipartUpload": "PutObject",
}
NEW_RESOURCES = {
    "CreateVolume": "volume/vol-0",
    "CreateSecurityGroup": "security-group/sg-0",
    "CreateLoadBalancer": "loadbalancer/net/new/0",
    "CreateTargetGroup": "targetgroup/new/0",
    "CreateListener": "listener/net/new/0/0",
}


class Question(NamedTuple):
    role: str
    action: str
    resource: str
    context: tuple[tuple[str, str], ...] = ()


def check(mock: Mock, cluster: str, tools: Path) -> list[str]:
    """Returns the unexpected verdicts."""
    allowed = {question for request in mock.requests for question in questions(request)}
    forbidden = {tuple(questions(request)) for request in forbidden_requests(mock, cluster)}
    asked = sorted(allowed.union(*forbidden))
    policies = {
        role: mock.call("iam", "get_role_policy", "PolicyDocument", RoleName=role, PolicyName="seaworthy")
        for role in {question.role for question in asked}
    }
    for operation in re.findall(r"> Action=(\w+)", CALLS.read_text()):
        assert f':{operation}"' in json.dumps(policies), f"no policy names {operation}"
    task = json.dumps({"account": ACCOUNT, "policies": policies, "questions": asked})
    verdicts = dict(zip(asked, run("node", HERE / "simulate.cjs", tools, stdin=task).splitlines(), strict=True))
    print(f"{len(allowed)} permissions are needed, and {len(forbidden)} other requests must be denied")
    return [f"{verdicts[question]}: {question}" for question in allowed if verdicts[question] != "Allowed"] + [
        f"not denied: {parts}" for parts in forbidden if all(verdicts[part] != "ImplicitlyDenied" for part in parts)
    ]


def questions(request: Request) -> Iterator[Question]:
    """Yields one question for each resource of a request, and one for the tagging that it implies."""
    role, service, operation, parameters = request.role, request.service, request.operation, request.parameters
    if service == "s3":
        yield Question(role, f"s3:{PERMISSIONS.get(operation, operation)}", f"arn:aws:s3:::{request.path.strip('/')}")
    elif operation in NEW_RESOURCES:
        new = f"arn:aws:{service}:{REGION}:{ACCOUNT}:{NEW_RESOURCES[operation]}"
        keys = [name.removesuffix("Key") for name in parameters if re.fullmatch(r"Tag.*\.Key", name)]
        requested = tuple((f"aws:RequestTag/{parameters[f'{key}Key']}", parameters[f"{key}Value"]) for key in keys)
        # A listener is authorized on its balancer alone.
        if operation != "CreateListener":
            yield Question(role, request.action, new, requested)
        # The simulator knows AddTags only for balancers. The module's statement covers all types of resources alike.
        balancer = f"arn:aws:{service}:{REGION}:{ACCOUNT}:{NEW_RESOURCES['CreateLoadBalancer']}"
        tagging = ("ec2:CreateTags", new) if service == "ec2" else (f"{service}:AddTags", balancer)
        yield Question(role, *tagging, (*requested, (f"{service}:CreateAction", operation)))
    elif not request.resources and operation != "GetCallerIdentity":
        yield Question(role, request.action, "*")
    for arn, tags in request.resources.items():
        yield Question(role, request.action, arn, tuple((f"aws:ResourceTag/{key}", tags[key]) for key in tags))


def forbidden_requests(mock: Mock, cluster: str) -> Iterator[Request]:
    node = f"{cluster}-node"
    for request in mock.requests:
        if request.role != node and not re.search("/(nodes|releases)/", request.path):
            yield replace(request, role=node)
        if request.resources or request.operation in NEW_RESOURCES:
            parameters = {name: "other" if value == cluster else value for name, value in request.parameters.items()}
            resources = {arn: tags | {CLUSTER_TAG: "other"} for arn, tags in request.resources.items()}
            yield replace(request, parameters=parameters, resources=resources)
        if request.operation in ("DeleteVolume", "DeleteLoadBalancer", "AuthorizeSecurityGroupIngress"):
            of_module = {CLUSTER_TAG: cluster, "seaworthy.dev/role": "server"}
            yield replace(request, resources=dict.fromkeys(request.resources, of_module))
        if request.path.endswith("marker.json"):
            yield replace(request, operation="DeleteObject")
        if request.path.endswith(("restore.json", ".tar.gz")):
            yield replace(request, operation="PutObject")
