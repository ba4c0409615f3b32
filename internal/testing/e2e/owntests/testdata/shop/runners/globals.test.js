// For Jest, Vitest and Mocha, which provide these functions as globals.
const assert = require('node:assert')

const { SHOP_URL, CASE } = process.env
const get = async path => (await fetch(SHOP_URL + path)).json()
const checkTotal = async () => assert.equal((await get('/cart')).total, 42)
const setUp = globalThis.beforeAll ?? globalThis.before
const tearDown = globalThis.afterAll ?? globalThis.after

describe('shop', () => {
  it('is up', () => get('/begin'))

  if (CASE === 'teardown') {
    tearDown(checkTotal)
  }
  if (CASE === 'set-up') {
    describe('coupons', () => {
      setUp(async () => assert.ok((await get('/coupon')).coupon))
      it('keep the total', checkTotal)
    })
  }
  if (CASE === 'controls') {
    it('fails on both', () => assert.fail('no version has it'))
    it('is flaky', async () => assert.ok((await get('/flaky')).works))
    it.skip('is skipped', checkTotal)
  }
})
