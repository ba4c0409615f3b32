<testsuites id="" name="" tests="3" failures="0" skipped="1" errors="0" time="1.0629289999999998">
<testsuite name="cart.spec.js" timestamp="2027-01-08T15:19:56.069Z" hostname="" tests="3" failures="0" skipped="1" time="0.059" errors="0">
<testcase name="cart › has the total" classname="cart.spec.js" time="0.024">
</testcase>
<testcase name="cart › works on a retry" classname="cart.spec.js" time="0.035">
<system-out>
<![CDATA[
[[ATTACHMENT|../../test-results/cart-cart-works-on-a-retry/error-context.md]]
]]>
</system-out>
</testcase>
<testcase name="cart › coupon" classname="cart.spec.js">
<properties>
<property name="skip" value="">
</property>
</properties>
<skipped>
</skipped>
</testcase>
</testsuite>
</testsuites>