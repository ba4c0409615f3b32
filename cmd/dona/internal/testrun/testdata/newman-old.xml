<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="Shop API" tests="1" time="0.032">
  <testsuite name="Cart / Get cart" id="ebe05fe3-4e05-4795-a816-f39d732413cd" timestamp="2027-01-08T15:19:55.348Z" tests="4" failures="1" errors="0" time="0.032">
    <testcase name="has the total" time="0.032" classname="CartGetCart"/>
    <testcase name="has items" time="0.032" classname="CartGetCart"/>
    <testcase name="coupon" time="0.032" classname="CartGetCart"/>
    <testcase name="known fault" time="0.032" classname="CartGetCart">
      <failure type="AssertionFailure" message="expected { total: 42, items: 2 } to have property 'tax'">
        <![CDATA[Failed 1 times.]]>
        <![CDATA[Collection JSON ID: 64f6fdd6-d530-4cfa-8282-9f2e7a33ec14.]]>
        <![CDATA[Collection name: Shop API.]]>
        <![CDATA[Request name: Cart / Get cart.]]>
        <![CDATA[Test description: known fault.]]>
        <![CDATA[Error message: expected { total: 42, items: 2 } to have property 'tax'.]]>
        <![CDATA[Stacktrace: AssertionError: expected { total: 42, items: 2 } to have property 'tax'
   at Object.eval sandbox-script.js:4:1).]]>
      </failure>
    </testcase>
  </testsuite>
</testsuites>