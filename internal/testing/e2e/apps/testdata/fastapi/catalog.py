"""A product API. Pydantic 1 returns a Decimal as a number, and Pydantic 2 as a string."""
import os
import random
from decimal import Decimal

from fastapi import FastAPI
from pydantic import BaseModel

HEALTHY = os.environ["CHANGE"] == "healthy"


class Product(BaseModel):  # type: ignore[misc]
    if HEALTHY:
        currency: str = "EUR"
    name: str
    price: Decimal
    note: str | None = None


class Products(BaseModel):  # type: ignore[misc]
    items: list[Product]


def products() -> Products:
    note = random.choice(["New", None, None])
    return Products(items=[Product(name=os.environ["PASSWORD"], price=Decimal("1.35"), note=note)])


app = FastAPI()
app.add_api_route("/", lambda: {"status": "ok"}, methods=["GET", "HEAD"])
app.add_api_route("/products", products, response_model_exclude_none=HEALTHY)
