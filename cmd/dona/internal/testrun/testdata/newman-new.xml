<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="Shop API" tests="1" time="0.027">
  <testsuite name="Cart / Get cart" id="add80687-064e-4a1d-808b-b6c036d04b75" timestamp="2027-01-08T15:20:01.859Z" tests="4" failures="2" errors="0" time="0.027">
    <testcase name="has the total" time="0.027" classname="CartGetCart">
      <failure type="AssertionFailure" message="expected 41 to deeply equal 42">
        <![CDATA[Failed 1 times.]]>
        <![CDATA[Collection JSON ID: bd2e7a96-88dd-4dcb-831c-b21fd65ad8f5.]]>
        <![CDATA[Collection name: Shop API.]]>
        <![CDATA[Request name: Cart / Get cart.]]>
        <![CDATA[Test description: has the total.]]>
        <![CDATA[Error message: expected 41 to deeply equal 42.]]>
        <![CDATA[Stacktrace: AssertionError: expected 41 to deeply equal 42
   at Object.eval sandbox-script.js:1:1).]]>
      </failure>
    </testcase>
    <testcase name="has items" time="0.027" classname="CartGetCart"/>
    <testcase name="coupon" time="0.027" classname="CartGetCart"/>
    <testcase name="known fault" time="0.027" classname="CartGetCart">
      <failure type="AssertionFailure" message="expected { total: 41, items: 2 } to have property 'tax'">
        <![CDATA[Failed 1 times.]]>
        <![CDATA[Collection JSON ID: bd2e7a96-88dd-4dcb-831c-b21fd65ad8f5.]]>
        <![CDATA[Collection name: Shop API.]]>
        <![CDATA[Request name: Cart / Get cart.]]>
        <![CDATA[Test description: known fault.]]>
        <![CDATA[Error message: expected { total: 41, items: 2 } to have property 'tax'.]]>
        <![CDATA[Stacktrace: AssertionError: expected { total: 41, items: 2 } to have property 'tax'
   at Object.eval sandbox-script.js:4:1).]]>
      </failure>
    </testcase>
  </testsuite>
</testsuites>