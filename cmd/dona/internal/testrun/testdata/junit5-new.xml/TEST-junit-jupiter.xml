<?xml version="1.0" encoding="UTF-8"?>
<testsuite name="JUnit Jupiter" tests="3" skipped="1" failures="1" errors="0" time="0.083" hostname="ci" timestamp="2027-01-08T15:20:06">
<testcase name="total()" classname="CartTest" time="0.033">
<failure message="the total must be 42 ==&gt; expected: &lt;true&gt; but was: &lt;false&gt;" type="org.opentest4j.AssertionFailedError"><![CDATA[org.opentest4j.AssertionFailedError: the total must be 42 ==> expected: <true> but was: <false>
	at org.junit.jupiter.api.AssertionFailureBuilder.build(AssertionFailureBuilder.java:151)
	at org.junit.jupiter.api.AssertionFailureBuilder.buildAndThrow(AssertionFailureBuilder.java:132)
	at org.junit.jupiter.api.AssertTrue.failNotTrue(AssertTrue.java:63)
	at org.junit.jupiter.api.AssertTrue.assertTrue(AssertTrue.java:36)
	at org.junit.jupiter.api.Assertions.assertTrue(Assertions.java:211)
	at CartTest.total(CartTest.java:5)
]]></failure>
<system-out><![CDATA[
unique-id: [engine:junit-jupiter]/[class:CartTest]/[method:total()]
display-name: total()
]]></system-out>
</testcase>
<testcase name="total()" classname="CartTest$Items" time="0.002">
<system-out><![CDATA[
unique-id: [engine:junit-jupiter]/[class:CartTest]/[nested-class:Items]/[method:total()]
display-name: total()
]]></system-out>
</testcase>
<testcase name="coupon()" classname="CartTest" time="0">
<skipped><![CDATA[void CartTest.coupon() is @Disabled]]></skipped>
<system-out><![CDATA[
unique-id: [engine:junit-jupiter]/[class:CartTest]/[method:coupon()]
display-name: coupon()
]]></system-out>
</testcase>
<system-out><![CDATA[
unique-id: [engine:junit-jupiter]
display-name: JUnit Jupiter
]]></system-out>
</testsuite>
