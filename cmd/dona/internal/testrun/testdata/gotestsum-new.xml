<?xml version="1.0" encoding="UTF-8"?>
<testsuites tests="8" failures="5" errors="0" time="1.097866">
	<testsuite tests="8" failures="5" time="0.004000" name="example.com/shop" timestamp="2027-01-08T15:20:04Z">
		<properties>
			<property name="go.version" value="go1.27.5 linux/amd64"></property>
		</properties>
		<testcase classname="example.com/shop" name="TestCart/total" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestCart/total&#xA;    cart_test.go:4: the total is 41, want 42&#xA;--- FAIL: TestCart/total (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="example.com/shop" name="TestCart" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestCart&#xA;--- FAIL: TestCart (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="example.com/shop" name="TestRetry" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestRetry&#xA;    cart_test.go:5: the first attempt fails&#xA;--- FAIL: TestRetry (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="example.com/shop" name="TestCart/total" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestCart/total&#xA;    cart_test.go:4: the total is 41, want 42&#xA;--- FAIL: TestCart/total (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="example.com/shop" name="TestCart" time="0.000000">
			<failure message="Failed" type="">=== RUN   TestCart&#xA;--- FAIL: TestCart (0.00s)&#xA;</failure>
		</testcase>
		<testcase classname="example.com/shop" name="TestCoupon" time="0.000000">
			<skipped message="=== RUN   TestCoupon&#xA;    cart_test.go:6: not ready&#xA;--- SKIP: TestCoupon (0.00s)&#xA;"></skipped>
		</testcase>
		<testcase classname="example.com/shop" name="TestCart/items" time="0.000000"></testcase>
		<testcase classname="example.com/shop" name="TestRetry" time="0.000000"></testcase>
	</testsuite>
</testsuites>