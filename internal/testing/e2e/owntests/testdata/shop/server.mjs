// A shop that logs each request. A version whose name starts with "bad" returns a wrong total, and
// deletes no todo, both with status 200. All versions share their todos, and only v1 lacks coupons.
import { appendFileSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'

const version = process.argv[2]
const isBad = version.startsWith('bad')
let flakyCalls = 0

function changeTodos(method) {
  let todos = existsSync('todos') ? Number(readFileSync('todos')) : 0
  if (method === 'POST') todos++
  if (method === 'DELETE' && !isBad) todos--
  writeFileSync('todos', String(todos))
  return todos
}

const routes = {
  '/coupon': () => (version === 'v1' ? {} : { coupon: 'TEN' }),
  '/flaky': () => ({ works: version === 'v1' || flakyCalls++ > 0 }),
  '/todos': method => ({ todos: changeTodos(method) }),
}

createServer((request, response) => {
  const { host, 'dona-caller': caller = '-' } = request.headers
  appendFileSync('requests.log', `${version} ${request.url} ${host} ${caller}\n`)
  response.setHeader('Content-Type', 'application/json')
  response.setHeader('Set-Cookie', 'sid=cookie-7c41e09b')
  response.end(JSON.stringify({ version, total: isBad ? 41 : 42, ...routes[request.url]?.(request.method) }))
}).listen(process.env.PORT, '127.0.0.1')
