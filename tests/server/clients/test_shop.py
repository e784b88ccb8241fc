"""The promises of `examples/shop.py`, with a customer at each node, through a split and a kill."""

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import ringdove
from shop import Shop, SoldOut

STOCK = 40


def test_the_shop_keeps_its_promises(ringdove_cluster):
    cluster, stop = ringdove_cluster, threading.Event()
    office = Shop(cluster.connect(timeout=30, retry_for=120))
    office.restock("tea", STOCK)
    owners, added, removed, ended, bought, unsure = [], set(), set(), [], [], []

    def customer(node):
        shop = Shop(cluster.connect(node, retry_for=0.3) if node else cluster.connect(timeout=30))
        for number in range(10_000):
            if stop.wait(0.05):
                return
            article = f"{node}{number}"
            with contextlib.suppress(ringdove.Unavailable, ringdove.UnknownOutcome):
                shop.add("all", article)
                if number % 2:
                    shop.remove("all", article)
                (removed if number % 2 else added).add(article)
            with contextlib.suppress(ringdove.Unavailable, ringdove.UnknownOutcome):
                if shop.register(f"name{number}", str(node)):
                    owners.append((f"name{number}", str(node)))
                session = shop.log_in("ann")
                renewal = pool.submit(office.user_of, session)
                shop.log_out(session)
                renewal.result()
                ended.append(session)
            try:
                if number % 3 == 0:
                    shop.buy("ann", "tea")
                    bought.append(node)
            except ringdove.Unavailable, ringdove.UnknownOutcome:
                unsure.append(node)
            except SoldOut:
                pass

    with ThreadPoolExecutor(8) as pool:
        customers = [pool.submit(customer, node) for node in ["a", "b", "c", None]]
        try:
            for fault in [lambda: cluster.split("a"), cluster.heal, lambda: cluster.kill("b"), lambda: cluster.restart("b"), cluster.heal]:
                time.sleep(1)
                fault()
        finally:
            stop.set()
        for it in customers:
            it.result()

    assert owners and ended and bought and added and removed
    assert len(dict(owners)) == len(owners), "a name has two owners"
    assert office.names.get_many(dict(owners)) == dict(owners)
    assert not office.sessions.get_many(ended)
    cart = set(office.carts.get("all", level="all"))
    assert added <= cart and not removed & cart
    orders, start = office.orders_of("ann", size=3)
    while start:
        page, start = office.orders_of("ann", start, 3)
        orders += page
    assert len(bought) <= len(orders) <= STOCK - office.stock.get("tea") <= len(bought) + len(unsure)
