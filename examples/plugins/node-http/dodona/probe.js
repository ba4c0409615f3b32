'use strict';
// Serves a function as a probe plugin.

const { run } = require('./definition');
const { milliseconds } = require('./protocol');

/** @typedef {import('./definition').Call} Call */
/** @typedef {import('./definition').Config} Config */
/** @typedef {import('./generated/plugin/v1/CheckRequest').CheckRequest__Output} CheckRequest */
/** @typedef {import('./generated/plugin/v1/CheckReply').CheckReply} CheckReply */

const MAX_TIMEOUT = 60000;

/**
 * The codes of the errors that the target causes.
 * @type {[RegExp, CheckReply['errorClass']][]}
 */
const TARGET_FAULTS = [
  [/^(ETIMEDOUT|UND_ERR_\w+_TIMEOUT)$/, 'ERROR_CLASS_TIMEOUT'],
  [/^(ECONNREFUSED|EHOSTUNREACH)$/, 'ERROR_CLASS_REFUSED'],
  [/^(ECONNRESET|EPIPE|UND_ERR_SOCKET)$/, 'ERROR_CLASS_RESET'],
  [/^ENOTFOUND$/, 'ERROR_CLASS_DNS'],
  [/^(EPROTO$|ERR_SSL_|ERR_TLS_)|CERT|LEAF_SIGNATURE/, 'ERROR_CLASS_TLS'],
  [/^HPE_/, 'ERROR_CLASS_PROTOCOL'],
];

/**
 * Returns the host and port to check.
 * @type {(request: CheckRequest) => {host: string, port: number}}
 */
exports.endpoint = (request) => {
  const [, host, port] = /^\[?([^\]]{1,255})\]?:(\d+)$/.exec(request.endpointAddress) ?? [];
  if (!port) throw new Error('the request has no endpoint with a host and port');
  return { host, port: Number(port) };
};

/**
 * Returns FAILURE for a network error that the target caused, and otherwise INCONCLUSIVE.
 * @type {(error: unknown, call: Call) => CheckReply}
 */
exports.checkError = (error, { signal }) => {
  if (signal.reason?.name === 'TimeoutError') {
    return { result: 'RESULT_FAILURE', errorClass: 'ERROR_CLASS_TIMEOUT', detail: 'request timed out' };
  }
  const cause = Object(Object(error).cause ?? error); // fetch wraps the network's error
  const detail = String(cause.message || cause.code || cause);
  const fault = TARGET_FAULTS.find(([code]) => code.test(cause.code));
  if (!fault || signal.aborted) return { result: 'RESULT_INCONCLUSIVE', detail: `the probe could not run the check: ${detail}` };
  return { result: 'RESULT_FAILURE', errorClass: fault[1], detail };
};

/**
 * Runs the plugin until the host stops it. No reply or an exception counts as INCONCLUSIVE. The
 * call's signal aborts at the check's timeout. A reply without a latency gets the call's duration.
 * @param {import('./definition').Plugin} plugin
 * @param {(request: CheckRequest, call: Call) => CheckReply | undefined | Promise<CheckReply | undefined>} check
 */
exports.serve = (plugin, check) => run(plugin, {
  kind: 'probe',
  service: 'plugin.v1.Probe',
  name: 'Check',
  async handle(request, { config, signal }) {
    const began = process.hrtime.bigint();
    const ended = new AbortController();
    signal.addEventListener('abort', () => ended.abort());
    const timeout = milliseconds(request.timeout);
    const expire = () => ended.abort(new DOMException('the check timed out', 'TimeoutError'));
    const timer = setTimeout(expire, timeout > 0 ? Math.min(timeout, MAX_TIMEOUT) : MAX_TIMEOUT);
    try {
      const reply = (await check(request, { config, signal: ended.signal })) ?? { result: 'RESULT_INCONCLUSIVE' };
      const ns = Number(process.hrtime.bigint() - began);
      return { ...reply, latency: reply.latency ?? { seconds: Math.floor(ns / 1e9), nanos: ns % 1e9 } };
    } finally {
      clearTimeout(timer);
    }
  },
});
