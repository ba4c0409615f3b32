<?xml version="1.0" encoding="utf-8"?>
<testsuites>
	<testcase name="has items" time="0.048002" classname="test" file="cart.test.mjs"/>
	<testsuite name="cart" time="0.006580" disabled="0" errors="0" tests="2" failures="0" skipped="1" timestamp="2027-01-08T15:19:58.876Z" hostname="ci">
		<testsuite name="sums" time="0.006033" disabled="0" errors="0" tests="1" failures="0" skipped="0" timestamp="2027-01-08T15:19:58.875Z" hostname="ci">
			<testcase name="has the total" time="0.005765" classname="cart.sums" file="cart.test.mjs"/>
		</testsuite>
		<testcase name="coupon" time="0.000086" classname="cart" file="cart.test.mjs">
			<skipped type="skipped" message="true"/>
		</testcase>
	</testsuite>
	<!-- tests 3 -->
	<!-- suites 2 -->
	<!-- pass 2 -->
	<!-- fail 0 -->
	<!-- cancelled 0 -->
	<!-- skipped 1 -->
	<!-- todo 0 -->
	<!-- duration_ms 146.858264 -->
</testsuites>
