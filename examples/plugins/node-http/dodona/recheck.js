'use strict';
// Connects to a check's target again, to explain an error that a library has made opaque.
//
// It connects only to addresses that the probe itself has just tried over TCP. The target may use
// UDP, be reachable only through a proxy, or be an address that the probe's own rules deny.

const channels = require('node:diagnostics_channel');
const dns = require('node:dns/promises');
const { once } = require('node:events');
const net = require('node:net');
const faults = require('./faults');

/** @typedef {import('./faults').Fault} Fault */

// How many milliseconds a connection must stay open. A proxy without a backend closes it sooner,
// and a healthy server gives a silent client at least a second.
const OPEN_TIME = 800;

/**
 * A library may connect from a timer of its own, so an attempt is recorded for every running check.
 * @type {Set<Attempts>}
 */
const running = new Set();

/** @type {(address: string, port: number) => void} */
function record(address, port) {
  for (const attempts of running) {
    if (attempts.port === port) attempts.addresses.add(address);
  }
}

channels.subscribe('net.client.socket', (message) => {
  const { socket } = /** @type {{socket: net.Socket}} */ (message);
  socket.off('connectionAttempt', record).on('connectionAttempt', record); // a socket can reconnect
});

// Attempts are the TCP connections that this process attempts to a target's port, until stop.
class Attempts {
  /** @type {Set<string>} */
  addresses = new Set();

  /** @param {{host: string, port: number}} target */
  constructor({ host, port }) {
    this.host = host;
    this.port = port;
    running.add(this);
  }

  stop() {
    running.delete(this);
  }
}
exports.Attempts = Attempts;

/** @type {(attempts: Attempts) => Promise<string[]>} */
async function ofTarget({ host, addresses }) {
  if (addresses.size === 0) return [];
  const resolved = await dns.lookup(host, { all: true }).catch(() => []);
  return resolved.map(({ address }) => address).filter((address) => addresses.has(address));
}

/**
 * Sends nothing, so that no protocol can reject the connection for what it contains.
 * @type {(host: string, port: number, signal: AbortSignal) => Promise<Fault>}
 */
async function connect(host, port, signal) {
  const socket = net.connect({ host, port });
  try {
    await once(socket, 'connect', { signal });
    // The event occurs for the first data, and for the end of the stream.
    await once(socket, 'readable', { signal: AbortSignal.any([signal, AbortSignal.timeout(OPEN_TIME)]) });
    if (socket.readableLength > 0) return { detail: 'the target sent a greeting' };
    return { errorClass: 'ERROR_CLASS_RESET', detail: 'the target closes new connections' };
  } catch (error) {
    return faults.find(error);
  } finally {
    socket.destroy();
  }
}

/**
 * Returns a fault if the target refuses or closes a connection at each attempted address.
 * @type {(attempts: Attempts, signal: AbortSignal) => Promise<Fault | undefined>}
 */
exports.find = async (attempts, signal) => {
  const addresses = await ofTarget(attempts);
  const results = await Promise.all(addresses.map((address) => connect(address, attempts.port, signal)));
  const remote = results.filter((fault) => !fault.isLocal); // an address without a route does not excuse the others
  const isDown = remote.every(({ errorClass }) => errorClass === 'ERROR_CLASS_REFUSED' || errorClass === 'ERROR_CLASS_RESET');
  return isDown ? remote[0] : undefined;
};
