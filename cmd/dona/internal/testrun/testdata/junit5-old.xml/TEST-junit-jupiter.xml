<?xml version="1.0" encoding="UTF-8"?>
<testsuite name="JUnit Jupiter" tests="3" skipped="1" failures="0" errors="0" time="0.092" hostname="ci" timestamp="2027-01-08T15:19:58">
<testcase name="total()" classname="CartTest" time="0.045">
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
