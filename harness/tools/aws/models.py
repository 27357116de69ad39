"""Checks requests in their wire form against botocore's service models. moto accepts most mistakes."""

import re
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from typing import Any

import botocore.session
from mock_aws import Request

SIGNATURE_HEADERS = {"x-amz-content-sha256", "x-amz-date", "x-amz-security-token"}


def check(requests: list[Request]) -> list[str]:
    """Returns the errors, after checking that planted ones are detected."""
    sample = next(request for request in requests if request.operation == "CreateVolume")
    for wrong in ({"Sise": "1"}, {"Size": "big"}, {"VolumeType": "gp9"}, {"TagSpecification.1.Tags.1.Key": "a"}):
        assert any(mistakes(replace(sample, parameters=sample.parameters | wrong))), wrong
    return sorted({f"{request.action}: {mistake}" for request in requests for mistake in mistakes(request)})


@cache
def model_of(service: str) -> Any:
    return botocore.session.get_session().get_service_model("elbv2" if service == "elasticloadbalancing" else service)


def mistakes(request: Request) -> Iterator[str]:
    if not request.has_valid_signature:
        yield "the signature is wrong"
    model, unread = model_of(request.service), dict(request.parameters)
    operation = model.operation_model(request.operation)
    if model.protocol in ("ec2", "query") and unread.pop("Version", None) != model.api_version:
        yield "the API version is wrong"
    if request.service == "s3":
        selector, _, value = operation.http["requestUri"].partition("?")[2].partition("=")
        if unread.pop(selector, "") != value:
            yield f"{selector} must be {value}"
        bucket, _, key = request.path[1:].partition("/")
        unread |= {"Bucket": bucket} | ({"Key": key} if key else {})
        for name in request.headers.keys() - SIGNATURE_HEADERS:
            if name.startswith(("x-amz-", "if-", "range")):
                unread[name] = request.headers[name]
    yield from read(operation.input_shape, "", unread, model.protocol)
    yield from (f"{name} is unknown" for name in unread)


def read(shape: Any, path: str, unread: dict[str, str], protocol: str) -> Iterator[str]:
    """Removes the parameters of a shape from `unread`, and yields their mistakes."""

    def is_given(prefix: str) -> bool:
        return any(name == prefix or name.startswith(f"{prefix}.") for name in unread)

    if shape.type_name == "structure":
        for name, member in shape.members.items():
            inner = f"{path}.{wire_name(name, member, protocol)}".lstrip(".")
            if is_given(inner):
                yield from read(member, inner, unread, protocol)
            elif name in shape.required_members:
                yield f"{inner} is missing"
    elif shape.type_name == "list":
        prefix, count = path if protocol == "ec2" else f"{path}.member", 0
        while is_given(f"{prefix}.{count + 1}"):
            count += 1
            yield from read(shape.member, f"{prefix}.{count}", unread, protocol)
        if not is_in_range(shape, count):
            yield f"{path} has {count} items"
    elif path in unread and not is_valid(shape, value := unread.pop(path)):
        yield f"{path} cannot be {value!r}"


def wire_name(name: str, member: Any, protocol: str) -> str:
    name = str(member.serialization.get("name", name))
    if protocol == "ec2":
        return str(member.serialization.get("queryName", name[0].upper() + name[1:]))
    return name.lower() if member.serialization.get("location") == "header" else name


def is_valid(shape: Any, value: str) -> bool:
    if shape.type_name in ("integer", "long"):
        return bool(re.fullmatch(r"-?\d+", value)) and is_in_range(shape, int(value))
    if shape.type_name == "boolean":
        return value in ("true", "false")
    return value in shape.metadata.get("enum", [value]) and is_in_range(shape, len(value))


def is_in_range(shape: Any, number: int) -> bool:
    return bool(shape.metadata.get("min", number) <= number <= shape.metadata.get("max", number))
