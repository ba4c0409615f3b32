// A probe whose errors have no recognizable cause. The request's service selects its behavior.

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout } from 'node:timers/promises';
import Redis from 'ioredis';
import { type Call, type CheckRequest, checkError, endpoint, serve } from './dodona/probe';

async function dial(host: string, port: number): Promise<void> {
  const socket = connect({ host, port });
  await once(socket, 'connect').catch(() => {});
  socket.destroy();
}

async function act(request: CheckRequest, call: Call): Promise<void> {
  const { host, port } = request.proxy ?? endpoint(request);
  switch (request.service) {
    case 'library':
      await new Redis({ host, port, lazyConnect: true, retryStrategy: null }).on('error', () => {}).connect();
      break;
    case 'other-library':
      await new Redis({ host, port, maxRetriesPerRequest: 0 }).on('error', () => {}).ping();
      break;
    case 'dial':
    case 'own-reply':
      await dial(host, port);
      break;
    case 'elsewhere':
      await dial('127.0.0.1', port);
      break;
    case 'udp': {
      const socket = createSocket('udp4');
      socket.connect(port, host);
      await once(socket, 'connect');
      socket.close();
      break;
    }
    case 'slow':
      await setTimeout(call.timeout);
  }
  throw new Error('opaque');
}

serve({ name: 'mine', version: '0.1.0' }, async (request, call) => {
  try {
    await act(request, call);
    return { result: 'RESULT_SUCCESS' };
  } catch (error) {
    return request.service === 'own-reply' ? { result: 'RESULT_INCONCLUSIVE', detail: 'opaque' } : checkError(error, call);
  }
});
