'use strict';
// The gRPC server of every kind of plugin: handshake, lifecycle, logging and shutdown.

const net = require('node:net');
const path = require('node:path');
const util = require('node:util');
const grpc = require('@grpc/grpc-js');
const certificate = require('./certificate');
const { newCall } = require('./definition');
const protocol = require('./protocol');

/** @typedef {import('./definition').Config} Config */
/** @typedef {import('./definition').Method} Method */
/** @typedef {import('./definition').Plugin} Plugin */

const MAX_MESSAGE = 16 << 20;
const MAX_INSTANCES = 16384;
const MAX_CALL = 1800000; // milliseconds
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
  process.on('unhandledRejection', (err) => error('unhandled promise rejection (is an await missing?):', err));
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
   * @param {(request: any, signal: AbortSignal, deadline: number) => Promise<object>} handler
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
      const done = handler(call.request, canceled.signal, Number(call.getDeadline())).then((reply) => callback(null, reply), (err) => {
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
    return this.#unary(async (request, signal, deadline) => {
      const config = this.#instances.get(request.instanceId);
      if (!config) throw new UnknownInstance('unknown instance');
      const reply = await method.handle(request, newCall(config, signal, Math.min(deadline, Date.now() + MAX_CALL)));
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

/**
 * Serves the host until it exits or stops the plugin.
 * @type {(plugin: Plugin, method: Method, description: object) => void}
 */
exports.listen = (plugin, method, description) => {
  const { env } = process;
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
    if (err) {
      console.error(`cannot listen on ${socket}: ${err.message}`);
      process.exit(1);
    }
    process.stdout.write(`1|1|unix|${socket}|grpc|${own}\n`);
  });
};
