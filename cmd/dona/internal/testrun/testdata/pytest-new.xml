<?xml version="1.0" encoding="utf-8"?><testsuites><testsuite name="pytest" errors="0" failures="2" skipped="1" tests="4" time="0.044" timestamp="2027-01-08T15:20:01.134884" hostname="ci"><testcase classname="tests.test_cart" name="test_total" time="0.008"><failure message="assert 41 == 42">def test_total() -&gt; None:
&gt;       assert cart()["total"] == 42
E       assert 41 == 42

tests/test_cart.py:7: AssertionError</failure></testcase><testcase classname="tests.test_cart" name="test_items[http://127.0.0.1:41872]" time="0.002" /><testcase classname="tests.test_cart" name="test_coupon" time="0.000"><skipped type="pytest.skip" message="not ready">tests/test_cart.py:11: not ready</skipped></testcase><testcase classname="tests.test_cart.TestGröße" name="test_known_fault" time="0.001"><failure message="AssertionError: assert 'tax' in {'items': 2, 'total': 41}&#10; +  where {'items': 2, 'total': 41} = cart()">self = &lt;test_cart.TestGröße object at 0x7fb7e23c4a50&gt;

    def test_known_fault(self) -&gt; None:
&gt;       assert "tax" in cart()
E       AssertionError: assert 'tax' in {'items': 2, 'total': 41}
E        +  where {'items': 2, 'total': 41} = cart()

tests/test_cart.py:15: AssertionError</failure></testcase></testsuite></testsuites>