<?xml version="1.0" encoding="utf-8"?>
<testsuites>
	<testcase name="has items" time="0.047447" classname="test" file="cart.test.mjs"/>
	<testsuite name="cart" time="0.010644" disabled="0" errors="0" tests="2" failures="1" skipped="1" timestamp="2027-01-08T15:20:06.423Z" hostname="ci">
		<testsuite name="sums" time="0.009930" disabled="0" errors="0" tests="1" failures="1" skipped="0" timestamp="2027-01-08T15:20:06.422Z" hostname="ci">
			<testcase name="has the total" time="0.008998" classname="cart.sums" file="cart.test.mjs">
				<failure type="testCodeFailure" message="41 == 42">
[Error [ERR_TEST_FAILURE]: 41 == 42] {
  code: 'ERR_TEST_FAILURE',
  failureType: 'testCodeFailure',
  cause: AssertionError [ERR_ASSERTION]: 41 == 42
      at TestContext.&lt;anonymous> (cart.test.mjs:4:92)
      at process.processTicksAndRejections (node:internal/process/task_queues:104:5)
      at async Test.run (node:internal/test_runner/test:1453:7) {
    generatedMessage: true,
    code: 'ERR_ASSERTION',
    actual: 41,
    expected: 42,
    operator: '==',
    diff: 'simple'
  }
}
				</failure>
			</testcase>
		</testsuite>
		<testcase name="coupon" time="0.000094" classname="cart" file="cart.test.mjs">
			<skipped type="skipped" message="true"/>
		</testcase>
	</testsuite>
	<!-- tests 3 -->
	<!-- suites 2 -->
	<!-- pass 1 -->
	<!-- fail 1 -->
	<!-- cancelled 0 -->
	<!-- skipped 1 -->
	<!-- todo 0 -->
	<!-- duration_ms 151.369339 -->
</testsuites>
