'use strict';
// Serves a function as a probe plugin.

const { newCall, run } = require('./definition');
const faults = require('./faults');
const { milliseconds } = require('./protocol');
const recheck = require('./recheck');

/** @typedef {import('./definition').Call} Call */
/** @typedef {import('./definition').Config} Config */
/** @typedef {import('./generated/plugin/v1/CheckRequest').CheckRequest__Output} CheckRequest */
/** @typedef {import('./generated/plugin/v1/CheckReply').CheckReply} CheckReply */

const MAX_TIMEOUT = 60000;
// How many milliseconds a library's timer can expire before the call's, because both are rounded.
const TIMER_ERROR = 2;
const ADDRESS = /^\[?([^\]]{1,255})\]?:(\d+)$/;

/** @type {CheckReply} */
const TIMED_OUT = { result: 'RESULT_FAILURE', errorClass: 'ERROR_CLASS_TIMEOUT', detail: 'request timed out' };

/**
 * The last error for which checkError has returned INCONCLUSIVE, by the signal of its call.
 * @type {WeakMap<AbortSignal, string>}
 */
const unexplained = new WeakMap();

/**
 * Returns the host and port to check.
 * @type {(request: CheckRequest) => {host: string, port: number}}
 */
exports.endpoint = (request) => {
  const [, host, port] = ADDRESS.exec(request.endpointAddress) ?? [];
  if (!port) throw new Error('the request has no endpoint with a host and port');
  return { host, port: Number(port) };
};

/**
 * Returns FAILURE if the target caused the error or its cause, and otherwise INCONCLUSIVE. If your
 * function returns that INCONCLUSIVE, serve still reports a FAILURE if the target refuses or closes
 * new connections.
 * @type {(error: unknown, call: Pick<Call, 'signal'>) => CheckReply}
 */
exports.checkError = (error, { signal }) => {
  if (signal.reason?.name === 'TimeoutError') return { ...TIMED_OUT };
  const fault = faults.find(error);
  if (fault.errorClass && !signal.aborted) return { result: 'RESULT_FAILURE', ...fault };
  if (!signal.aborted) unexplained.set(signal, fault.detail);
  return { result: 'RESULT_INCONCLUSIVE', detail: `the probe could not run the check: ${fault.detail}` };
};

/** @type {(request: CheckRequest) => {host: string, port: number}} */
function target(request) {
  if (ADDRESS.test(request.endpointAddress)) return exports.endpoint(request);
  return { host: request.proxy?.host ?? '', port: request.proxy?.port ?? 0 };
}

/**
 * Returns a FAILURE if the target explains an error that no rule has recognized.
 * @type {(attempts: recheck.Attempts, call: Call) => Promise<CheckReply | undefined>}
 */
async function explain(attempts, call) {
  const detail = unexplained.get(call.signal);
  if (detail === undefined) return undefined;
  if (call.timeout <= TIMER_ERROR) return TIMED_OUT;
  const fault = await recheck.find(attempts, call.signal);
  return fault && { result: 'RESULT_FAILURE', errorClass: fault.errorClass, detail: `${fault.detail}: ${detail}` };
}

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
    const attempts = new recheck.Attempts(target(request));
    signal.addEventListener('abort', () => attempts.stop()); // check may never return
    try {
      let reply = (await check(request, call)) ?? { result: 'RESULT_INCONCLUSIVE' };
      attempts.stop();
      if (reply.result === 'RESULT_INCONCLUSIVE') reply = (await explain(attempts, call)) ?? reply;
      const ns = Number(process.hrtime.bigint() - began);
      return { ...reply, latency: reply.latency ?? { seconds: Math.floor(ns / 1e9), nanos: ns % 1e9 } };
    } finally {
      clearTimeout(timer);
      attempts.stop();
    }
  },
});
