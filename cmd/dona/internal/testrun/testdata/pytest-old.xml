<?xml version="1.0" encoding="utf-8"?><testsuites><testsuite name="pytest" errors="0" failures="1" skipped="1" tests="4" time="0.068" timestamp="2027-01-08T15:19:54.391847" hostname="ci"><testcase classname="tests.test_cart" name="test_total" time="0.015" /><testcase classname="tests.test_cart" name="test_items[http://127.0.0.1:41871]" time="0.002" /><testcase classname="tests.test_cart" name="test_coupon" time="0.000"><skipped type="pytest.skip" message="not ready">tests/test_cart.py:11: not ready</skipped></testcase><testcase classname="tests.test_cart.TestGröße" name="test_known_fault" time="0.005"><failure message="AssertionError: assert 'tax' in {'items': 2, 'total': 42}&#10; +  where {'items': 2, 'total': 42} = cart()">self = &lt;test_cart.TestGröße object at 0x7f7d68e27910&gt;

    def test_known_fault(self) -&gt; None:
&gt;       assert "tax" in cart()
E       AssertionError: assert 'tax' in {'items': 2, 'total': 42}
E        +  where {'items': 2, 'total': 42} = cart()

tests/test_cart.py:15: AssertionError</failure></testcase></testsuite></testsuites>