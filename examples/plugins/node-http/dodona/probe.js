'use strict';
// Serves a function as a probe plugin.

const { newCall, run } = require('./definition');
const faults = require('./faults');
const { milliseconds } = require('./protocol');

/** @typedef {import('./definition').Call} Call */
/** @typedef {import('./definition').Config} Config */
/** @typedef {import('./generated/plugin/v1/CheckRequest').CheckRequest__Output} CheckRequest */
/** @typedef {import('./generated/plugin/v1/CheckReply').CheckReply} CheckReply */

const MAX_TIMEOUT = 60000;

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
 * Returns FAILURE if the target caused the error or its cause, and otherwise INCONCLUSIVE.
 * @type {(error: unknown, call: Pick<Call, 'signal'>) => CheckReply}
 */
exports.checkError = (error, { signal }) => {
  if (signal.reason?.name === 'TimeoutError') {
    return { result: 'RESULT_FAILURE', errorClass: 'ERROR_CLASS_TIMEOUT', detail: 'request timed out' };
  }
  const fault = faults.find(error);
  if (!fault.errorClass || signal.aborted) return { result: 'RESULT_INCONCLUSIVE', detail: `the probe could not run the check: ${fault.detail}` };
  return { result: 'RESULT_FAILURE', ...fault };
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
  async handle(request, outer) {
    const { config, signal } = outer;
    const began = process.hrtime.bigint();
    const ended = new AbortController();
    signal.addEventListener('abort', () => ended.abort());
    const timeout = milliseconds(request.timeout);
    const expire = () => ended.abort(new DOMException('the check timed out', 'TimeoutError'));
    const limit = timeout > 0 ? Math.min(timeout, MAX_TIMEOUT) : MAX_TIMEOUT;
    const timer = setTimeout(expire, limit);
    const call = newCall(config, ended.signal, Date.now() + Math.min(limit, outer.timeout));
    try {
      const reply = (await check(request, call)) ?? { result: 'RESULT_INCONCLUSIVE' };
      const ns = Number(process.hrtime.bigint() - began);
      return { ...reply, latency: reply.latency ?? { seconds: Math.floor(ns / 1e9), nanos: ns % 1e9 } };
    } finally {
      clearTimeout(timer);
    }
  },
});
