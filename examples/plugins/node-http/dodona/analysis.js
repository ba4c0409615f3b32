'use strict';
// Serves a function as an analysis plugin.

const { run } = require('./definition');

/** @typedef {import('./definition').Call} Call */
/** @typedef {import('./definition').Config} Config */
/** @typedef {import('./generated/plugin/v1/EvaluateRequest').EvaluateRequest__Output} EvaluateRequest */
/** @typedef {import('./generated/plugin/v1/EvaluateReply').EvaluateReply} EvaluateReply */

// More than the host keeps, so that it can mask a secret at its own cut.
const MAX_EVIDENCE = 96 << 10;

/**
 * Runs the plugin until the host stops it. No reply or an exception counts as MISSING.
 * @param {import('./definition').Plugin} plugin
 * @param {(request: EvaluateRequest, call: Call) => EvaluateReply | undefined | Promise<EvaluateReply | undefined>} evaluate
 */
exports.serve = (plugin, evaluate) => run(plugin, {
  kind: 'analysis',
  service: 'plugin.v1.Analysis',
  name: 'Evaluate',
  async handle(request, call) {
    const reply = (await evaluate(request, call)) ?? {};
    // protobuf.js would decode a string as base64.
    return { ...reply, evidence: Buffer.from(reply.evidence ?? '').subarray(0, MAX_EVIDENCE), state: Buffer.from(reply.state ?? '') };
  },
});
