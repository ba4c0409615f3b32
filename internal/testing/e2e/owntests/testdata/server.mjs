// A shop that logs each request. A version whose name starts with "bad" returns a wrong total with status 200.
import { appendFileSync } from 'node:fs'
import { createServer } from 'node:http'

const version = process.argv[2]
createServer((request, response) => {
  const { host, 'dona-caller': caller = '-' } = request.headers
  appendFileSync('requests.log', `${version} ${request.url} ${host} ${caller}\n`)
  response.setHeader('Content-Type', 'application/json')
  response.setHeader('Set-Cookie', 'sid=cookie-7c41e09b')
  response.end(JSON.stringify({ version, total: version.startsWith('bad') ? 41 : 42 }))
}).listen(process.env.PORT, '127.0.0.1')
