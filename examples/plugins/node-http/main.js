#!/usr/bin/env node
'use strict';
// A probe plugin in Node.js: an endpoint is healthy if it returns an expected status in time.
// To start your own, run: dona plugin new probe NAME --lang node

const http = require('node:http');
const { checkError, endpoint, serve } = require('./dodona/probe');

const configSchema = {
  $schema: 'https://json-schema.org/draft/2020-12/schema',
  type: 'object',
  additionalProperties: false,
  properties: { path: { type: 'string', pattern: '^/', description: 'request path; / by default' } },
};

function validate({ path = '/' }) {
  return typeof path === 'string' && path.startsWith('/') ? {} : { path: 'must start with /' };
}

const agent = new http.Agent({ keepAlive: true, maxSockets: 64 });

function check(request, call) {
  const options = { ...endpoint(request), path: call.config.path || '/', agent, signal: call.signal };
  return new Promise((resolve) => {
    http.get(options, (response) => {
      response.resume();
      const status = response.statusCode;
      const expected = request.expectStatus.length > 0 ? request.expectStatus.includes(status) : status >= 200 && status <= 399;
      if (expected) resolve({ result: 'RESULT_SUCCESS', status });
      else resolve({ result: 'RESULT_FAILURE', errorClass: 'ERROR_CLASS_TARGET_STATUS', status });
    }).on('error', (error) => resolve(checkError(error, call)));
  });
}

serve({ name: 'node-http', version: '0.1.0', summary: 'HTTP check written in Node.js', configSchema, validate }, check);
