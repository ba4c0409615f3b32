'use strict';
// What all kinds of plugin share: handshake, lifecycle, logging and shutdown. Import ./analysis
// or ./probe, and do not edit these files.

const fs = require('node:fs');
const net = require('node:net');
const path = require('node:path');
const util = require('node:util');
const grpc = require('@grpc/grpc-js');
const certificate = require('./certificate');
const protocol = require('./protocol');

/** @typedef {Record<string, unknown>} Config */

/**
 * What a plugin reports about itself, and the configuration that it accepts.
 * @typedef {object} Plugin
 * @property {string} name
 * @property {string} version
 * @property {string} [summary]
 * @property {('verdict' | 'preflight' | 'replay')[]} [capabilities] For an analysis.
 * @property {number} [maxConcurrency] 64 by default.
 * @property {{properties?: object, [keyword: string]: unknown}} [configSchema] A JSON Schema.
 *   Fields that are not among its properties are rejected.
 * @property {(config: Config) => Record<string, string>} [validate] Returns a message for each
 *   invalid field, by the field's name.
 */

/**
 * @typedef {object} Call
 * @property {Config} config
 * @property {AbortSignal} signal Aborts when the call times out or is canceled. Pass it to
 *   everything that waits.
 */

/**
 * The one RPC of a kind of plugin.
 * @typedef {object} Method
 * @property {'analysis' | 'probe'} kind
 * @property {string} service
 * @property {string} name
 * @property {(request: any, call: Call) => Promise<{detail?: string}>} handle
 */

const MAX_MESSAGE = 16 << 20;
const MAX_INSTANCES = 16384;
const MAX_TEXT = 1000; // characters of a detail or an error

/** @type {(level: string, message: string) => void} */
function log(level, message) {
  const line = { '@level': level, '@message': message.slice(0, 4000), '@timestamp': new Date().toISOString() };
  process.stderr.write(`${JSON.stringify(line)}\n`);
}

// The console writes to the plugin's log, because stdout is reserved for the handshake.
function startLogging() {
  /** @param {string} level */
  const logger = (level) => (/** @type {unknown[]} */ ...values) => log(level, util.format(...values));
  const [debug, info, warn, error] = ['debug', 'info', 'warn', 'error'].map(logger);
  Object.assign(console, { debug, log: info, info, warn, error });
  process.removeAllListeners('warning').on('warning', (warning) => warn(warning.message));
  process.on('uncaughtException', (err) => error('uncaught exception:', err));
  process.stderr.on('error', () => {}); // the host has exited
}

/**
 * Converts a google.protobuf.Struct to an object.
 * @type {(struct: any) => Config}
 */
function fromStruct(struct) {
  /** @type {(v: any) => unknown} */
  const value = (v) => {
    switch (v.kind) {
      case 'structValue': return fromStruct(v.structValue);
      case 'listValue': return (v.listValue.values || []).map(value);
      case 'nullValue': return null;
      default: return v[v.kind];
    }
  };
  return Object.fromEntries(Object.entries(struct?.fields ?? {}).map(([k, v]) => [k, value(v)]));
}

/** @type {(plugin: Plugin, config: Config) => {path: string, message: string}[]} */
function violationsOf(plugin, config) {
  const known = Object.keys(plugin.configSchema?.properties ?? {});
  let problems = Object.keys(config).filter((field) => !known.includes(field)).map((field) => [field, 'unknown field']);
  if (problems.length === 0 && plugin.validate) problems = Object.entries(plugin.validate(config));
  return problems.map(([field, message]) => ({ path: `/${field.replaceAll('~', '~0').replaceAll('/', '~1')}`, message }));
}

class UnknownInstance extends Error {}

// Server implements the Lifecycle service, and passes the other calls to the plugin.
class Server {
  /** @type {Map<string, Config>} */
  #instances = new Map();
  /** @type {Set<Promise<void>>} */
  #inFlight = new Set();
  #draining = false;

  /**
   * Wraps a handler, so that a drain waits for it and its exceptions become errors.
   * @param {(request: any, signal: AbortSignal) => Promise<object>} handler
   * @returns {grpc.handleUnaryCall<any, object>}
   */
  #unary(handler) {
    return (call, callback) => {
      if (this.#draining) {
        callback({ code: grpc.status.UNAVAILABLE, details: 'plugin is draining' });
        return;
      }
      const canceled = new AbortController();
      call.on('cancelled', () => canceled.abort()); // also when its deadline has passed
      const done = handler(call.request, canceled.signal).then((reply) => callback(null, reply), (err) => {
        if (err instanceof UnknownInstance) return callback({ code: grpc.status.FAILED_PRECONDITION, details: err.message });
        if (!canceled.signal.aborted) console.error('the call failed:', err);
        // gRPC sends the text in a header, where the escapes of other characters are long.
        const details = String(err?.message ?? err).slice(0, MAX_TEXT).replace(/[^ -~]/g, '?');
        return callback({ code: grpc.status.UNKNOWN, details });
      }).finally(() => this.#inFlight.delete(done));
      this.#inFlight.add(done);
    };
  }

  /** @param {Plugin} plugin */
  configure(plugin) {
    return this.#unary(async (request) => {
      const config = fromStruct(request.config);
      const violations = violationsOf(plugin, config);
      if (violations.length === 0 && !request.validateOnly) {
        this.#instances.delete(request.instanceId); // the newest is last
        this.#instances.set(request.instanceId, config);
        const [oldest] = this.#instances.keys();
        if (this.#instances.size > MAX_INSTANCES) this.#instances.delete(oldest);
      }
      return { violations };
    });
  }

  /** @param {Method} method */
  call(method) {
    return this.#unary(async (request, signal) => {
      const config = this.#instances.get(request.instanceId);
      if (!config) throw new UnknownInstance('unknown instance');
      const reply = await method.handle(request, { config, signal });
      // The buffer repairs a character that the cut has split.
      return { ...reply, detail: Buffer.from((reply.detail ?? '').slice(0, MAX_TEXT)).toString() };
    });
  }

  /** @param {number} ms */
  drain(ms) {
    this.#draining = true;
    return Promise.race([Promise.all(this.#inFlight), new Promise((resolve) => setTimeout(resolve, ms))]);
  }

  /** @param {number} ms */
  exit(ms) {
    this.drain(ms).finally(() => process.exit(0));
  }
}

/** @type {(code: number, message: string) => never} */
function fail(code, message) {
  fs.writeSync(2, `${message}\n`);
  process.exit(code);
}

/**
 * Runs the plugin until the host exits or stops it.
 * @type {(plugin: Plugin, method: Method) => void}
 */
exports.run = (plugin, method) => {
  const major = Number.parseInt(process.versions.node, 10);
  if (major < 18) fail(1, `this plugin requires Node.js 18 or later, but ${process.execPath} is ${process.version}`);
  const description = {
    name: plugin.name,
    version: plugin.version,
    kind: `KIND_${method.kind.toUpperCase()}`,
    summary: plugin.summary ?? '',
    capabilities: plugin.capabilities ?? [],
    maxConcurrency: plugin.maxConcurrency ?? 64,
    configSchema: plugin.configSchema ? JSON.stringify(plugin.configSchema) : '',
  };
  if (process.argv.includes('--describe')) {
    process.stdout.write(`${JSON.stringify(description)}\n`, () => process.exit(0));
    return;
  }
  const { env } = process;
  if (env.DONA_PLUGIN !== 'dona-plugin-v1') {
    fail(2, 'This is a Dodona plugin. It is started by the host. Run it with --describe for details.');
  }
  if (!(env.PLUGIN_PROTOCOL_VERSIONS || '1').split(',').includes('1')) {
    fail(1, `the host supports plugin protocol ${env.PLUGIN_PROTOCOL_VERSIONS} but this plugin uses 1: upgrade this plugin`);
  }

  const services = protocol.load(method.kind);
  startLogging();
  const server = new Server();
  const listener = new grpc.Server({ 'grpc.max_receive_message_length': MAX_MESSAGE, 'grpc.max_send_message_length': MAX_MESSAGE });
  listener.addService(services['plugin.v1.Lifecycle'], {
    /** @type {grpc.handleUnaryCall<object, object>} */
    Describe: (_, callback) => callback(null, description),
    Configure: server.configure(plugin),
    /** @type {grpc.handleServerStreamingCall<object, object>} */
    WatchHealth: (call) => { call.write({ state: 'STATE_HEALTHY' }); },
    /** @type {grpc.handleUnaryCall<any, object>} */
    Drain: (call, callback) => {
      server.drain(protocol.milliseconds(call.request.deadline) || 30000).then(() => callback(null, {}));
    },
  });
  listener.addService(services[method.service], { [method.name]: server.call(method) });

  // The lifeline closes when the host exits.
  if (env.DONA_PLUGIN_LIFELINE) {
    const lifeline = new net.Socket({ fd: Number(env.DONA_PLUGIN_LIFELINE), readable: true, writable: false });
    lifeline.on('end', () => server.exit(2000)).on('error', () => server.exit(2000)).resume();
  }
  // Service managers signal the host and its plugins together, so keep serving briefly.
  process.on('SIGTERM', () => setTimeout(() => server.exit(1000), 3000));
  process.on('SIGINT', () => {});

  // Only the host's certificate is trusted. The host learns ours from the handshake.
  let credentials = grpc.ServerCredentials.createInsecure();
  let own = '';
  if (env.PLUGIN_CLIENT_CERT) {
    const made = certificate.make();
    credentials = grpc.ServerCredentials.createSsl(Buffer.from(env.PLUGIN_CLIENT_CERT), [{ private_key: made.key, cert_chain: made.cert }], true);
    own = made.der.toString('base64').replace(/=+$/, '');
  }
  const socket = path.join(env.PLUGIN_UNIX_SOCKET_DIR ?? '', 'plugin.sock');
  listener.bindAsync(`unix:${socket}`, credentials, (err) => {
    if (err) fail(1, `cannot listen on ${socket}: ${err.message}`);
    process.stdout.write(`1|1|unix|${socket}|grpc|${own}\n`);
  });
};
