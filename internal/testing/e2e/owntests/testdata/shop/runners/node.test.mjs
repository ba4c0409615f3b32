// CASE selects the tests. The other files of this directory have the same cases for their runners.
import assert from 'node:assert'
import { after, before, describe, test } from 'node:test'

const { SHOP_URL, CASE } = process.env
const get = async path => (await fetch(SHOP_URL + path)).json()
const checkTotal = async () => assert.equal((await get('/cart')).total, 42)

test('is up', () => get('/begin'))

if (CASE === 'subtests') {
  test('checkout', async t => {
    await t.test('has a cart', () => get('/cart'))
    await checkTotal()
  })
}
if (CASE === 'teardown') {
  describe('checkout', () => {
    after(checkTotal)
    test('has a cart', () => get('/cart'))
  })
}
if (CASE === 'set-up') {
  describe('coupons', () => {
    before(async () => assert.ok((await get('/coupon')).coupon))
    test('keep the total', checkTotal)
  })
}
if (CASE === 'delete') {
  test('deletes, and cleans up', async () => {
    await fetch(`${SHOP_URL}/todos`, { method: 'POST' })
    await fetch(`${SHOP_URL}/todos`, { method: 'DELETE' })
    assert.equal((await get('/todos')).todos, 0)
  })
}
if (CASE === 'controls') {
  test('fails on both', () => assert.fail('no version has it'))
  test('is flaky', async () => assert.ok((await get('/flaky')).works))
  test('is skipped', { skip: 'SHOP_API_TOKEN is not set' }, checkTotal)
}
