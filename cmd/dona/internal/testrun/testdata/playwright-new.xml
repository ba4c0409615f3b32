<testsuites id="" name="" tests="3" failures="1" skipped="1" errors="0" time="1.9739449999999996">
<testsuite name="cart.spec.js" timestamp="2027-01-08T15:20:02.544Z" hostname="" tests="3" failures="1" skipped="1" time="0.111" errors="0">
<testcase name="cart › has the total" classname="cart.spec.js" time="0.058">
<system-out>
<![CDATA[
[[ATTACHMENT|../../test-results/cart-cart-has-the-total/error-context.md]]

[[ATTACHMENT|../../test-results/cart-cart-has-the-total-retry1/error-context.md]]
]]>
</system-out>
<failure message="expect(received).toBe(expected) // Object.is equality" type="expect.toBe">
<![CDATA[  cart.spec.js:4:3 › cart › has the total ──────────────────────────────────────────────────────────

    Error: expect(received).toBe(expected) // Object.is equality

    Expected: 42
    Received: 41

      2 | const cart = async r => (await r.get(process.env.BASE_URL + '/cart')).json()
      3 | test.describe('cart', () => {
    > 4 |   test('has the total', async ({request}) => { expect((await cart(request)).total).toBe(42) })
        |                                                                                    ^
      5 |   test('works on a retry', async ({request}, info) => { expect((await cart(request)).items + info.retry).toBe(3) })
      6 |   test.skip('coupon', () => {})
      7 | })
        at pw/cart.spec.js:4:84

    Error Context: ../../test-results/cart-cart-has-the-total/error-context.md

    Retry #1 ───────────────────────────────────────────────────────────────────────────────────────

    Error: expect(received).toBe(expected) // Object.is equality

    Expected: 42
    Received: 41

      2 | const cart = async r => (await r.get(process.env.BASE_URL + '/cart')).json()
      3 | test.describe('cart', () => {
    > 4 |   test('has the total', async ({request}) => { expect((await cart(request)).total).toBe(42) })
        |                                                                                    ^
      5 |   test('works on a retry', async ({request}, info) => { expect((await cart(request)).items + info.retry).toBe(3) })
      6 |   test.skip('coupon', () => {})
      7 | })
        at pw/cart.spec.js:4:84

    Error Context: ../../test-results/cart-cart-has-the-total-retry1/error-context.md
]]>
</failure>
</testcase>
<testcase name="cart › works on a retry" classname="cart.spec.js" time="0.053">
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