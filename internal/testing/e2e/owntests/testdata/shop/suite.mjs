// The shop's tests. Each run begins with one request for /begin. FAULT selects what goes wrong.
import assert from 'node:assert'
import { existsSync, writeFileSync } from 'node:fs'
import { describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'

const { BASE_URL, RUN, FAULT, SHOP_KEY = 'none' } = process.env
const get = path => fetch(BASE_URL + path, { headers: { authorization: 'Token login-5d20a8f3' } })
const { version } = await (await get('/begin')).json()

function isFirst(marker) {
  const first = !existsSync(marker)
  writeFileSync(marker, String(process.pid))
  return first
}

if (FAULT === 'hang' && version !== 'v1' && isFirst('hanging')) {
  await setTimeout(3_600_000)
}

describe('cart', () => {
  test(`belongs to t${RUN}`, async () => assert.ok((await get('/cart')).ok))
  test(`has the total for ${SHOP_KEY}`, async () => {
    const response = await get('/cart')
    const { total } = await response.json()
    assert.ok(total === 42, `the total is ${total} with ${SHOP_KEY}, login-5d20a8f3 and ${response.headers.get('set-cookie')}`)
  })
  test('has the tax', () => assert.fail('no version has it'))
  test('is sorted', () => assert.ok(FAULT !== 'flaky' || version === 'v1' || !isFirst('flaked')))
})
