"""Each case selects its tests with -k. They run in this order."""

import json
import os
import urllib.request
import uuid

import pytest


def call(path, method="GET"):
    request = urllib.request.Request(os.environ["SHOP_URL"] + path, method=method)
    with urllib.request.urlopen(request) as response:
        return json.load(response)


@pytest.fixture
def coupon():
    return call("/coupon")["coupon"]


def test_up():
    call("/begin")


def test_new_feature():
    assert "coupon" in call("/coupon")


def test_wrong_feature():
    assert call("/coupon").get("coupon") == "TWENTY"


def test_total():
    assert call("/cart")["total"] == 42


def test_with_fixture(coupon):
    assert call("/cart")["total"] == 42


@pytest.mark.parametrize("user", [str(uuid.uuid4())])
def test_fresh_user(user):
    assert call("/cart")["total"] == 42


def test_delete():
    call("/todos", "POST")
    call("/todos", "DELETE")
    assert call("/todos")["todos"] == 0


def test_fails_on_both():
    assert False


def test_flaky():
    assert call("/flaky")["works"]


@pytest.mark.skipif("SHOP_API_TOKEN" not in os.environ, reason="SHOP_API_TOKEN is not set")
def test_skipped():
    assert call("/cart")["total"] == 42
