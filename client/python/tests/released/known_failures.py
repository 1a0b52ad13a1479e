"""The tests of releases that must fail today. A pytest plugin for `.ci/python-releases`.

List a test only if it asserts an exact schema, a restriction that was lifted, or a wrong result
that was corrected. Any other failure breaks programs, and must be fixed.
"""

import re
from collections.abc import Generator
from dataclasses import dataclass

import pytest

PACKAGES = ("released", "current")


@dataclass(frozen=True, kw_only=True)
class KnownFailure:
    releases: tuple[str, ...]
    packages: tuple[str, ...]
    tests: list[str]
    error: str
    """A pattern of the error's message, so that the entry hides no other failure."""
    reason: str


KNOWN_FAILURES = [
    KnownFailure(
        releases=("0.2.0", "0.3.0"),
        packages=PACKAGES,
        tests=[
            "test_failover.py::test_every_call_survives_a_broken_response[lose_response]",
            "test_failover.py::test_every_call_survives_a_broken_response[bad_gateway]",
            "test_failover.py::test_every_call_survives_a_broken_response[truncate]",
        ],
        error="AtelierWarning: the mask has colours",
        reason="corrected: a photo was silently read as a mask, and now warns",
    ),
    KnownFailure(
        releases=("0.2.0",),
        packages=PACKAGES,
        tests=["test_fleet.py::test_a_daily_limit_fails_at_once"],
        error="InvalidRequestError: the job has 2 images|assert 400 == 429",
        reason="corrected: a job above the daily limit can never run, so it gets 400, not 429",
    ),
    KnownFailure(
        releases=("0.2.0",),
        packages=PACKAGES,
        tests=["test_images.py::test_every_kind_of_input_gives_the_same_image"],
        error="AtelierWarning: the input image has no effect",
        reason="corrected: an input image without effect was ignored silently, and now warns",
    ),
    KnownFailure(
        releases=("0.2.0",),
        packages=("current",),
        tests=["test_errors.py::test_an_invalid_option_is_explained[options5-ASCII]"],
        error="DID NOT RAISE",
        reason="lifted: an idempotency key need not be ASCII",
    ),
    KnownFailure(
        releases=("0.2.0",),
        packages=("current",),
        tests=[
            "test_jobs.py::test_list_pages_lazily_and_filters[sync]",
            "test_jobs.py::test_list_pages_lazily_and_filters[async]",
        ],
        error="DID NOT RAISE.*TypeError",
        reason="lifted: kept jobs can be searched",
    ),
    KnownFailure(
        releases=("0.2.0",),
        packages=("current",),
        tests=[
            "test_openapi.py::test_fields_and_types[Request-Order-unused0-added0]",
            "test_openapi.py::test_fields_and_types[Job-Job-unused1-added1]",
            "test_openapi.py::test_fields_and_types[Scaling-Scaling-unused7-added7]",
        ],
        error="At index 1 diff",
        reason="exact schema: the type has gained fields",
    ),
    KnownFailure(
        releases=("0.2.0",),
        packages=("current",),
        tests=["test_openapi.py::test_fields_and_types[Progress-Progress-unused3-added3]"],
        error="AssertionError: stage",
        reason="exact schema: a stage may also be a workflow's node",
    ),
    KnownFailure(
        releases=("0.3.0",),
        packages=("current",),
        tests=[
            "test_openapi.py::test_fields_and_types[Request-JobRequest-unused0-added0]",
            "test_openapi.py::test_fields_and_types[Job-Job-unused1-added1]",
        ],
        error="At index 1 diff",
        reason="exact schema: the type has gained fields",
    ),
    KnownFailure(
        releases=("0.4.0",),
        packages=("current",),
        tests=["test_openapi.py::test_fields_and_types[Job-Job-unused1-added1]"],
        error="At index 1 diff",
        reason="exact schema: the type has gained fields",
    ),
]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--release", help="the version whose tests run")
    parser.addoption("--package", choices=PACKAGES, help="the package that they import")


def known_failures(config: pytest.Config) -> dict[str, KnownFailure]:
    release, package = config.getoption("release"), config.getoption("package")
    entries = (it for it in KNOWN_FAILURES if release in it.releases and package in it.packages)
    return {f"tests/{test}": it for it in entries for test in it.tests}


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if missing := known_failures(config).keys() - {it.nodeid for it in items}:
        raise pytest.UsageError(f"{__file__} lists tests that do not exist: {sorted(missing)}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    known = known_failures(item.config).get(item.nodeid)
    if not known or call.when != "call":
        return report

    if not call.excinfo:
        report.outcome, report.longrepr = "failed", f"it passes; remove it from {__file__}"
    elif re.search(known.error, call.excinfo.exconly()):
        report.outcome, report.wasxfail = "skipped", known.reason
    return report
