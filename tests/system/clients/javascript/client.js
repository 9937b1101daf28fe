// An application with eureka-js-client, controlled by lines on stdin as tests/system/clients/application.rs describes.
//
// It has an additional first argument: `full` to fetch the whole registry each time, `delta` to fetch only changes.
'use strict';

const { Console } = require('node:console');
const http = require('node:http');
const readline = require('node:readline');
const { Eureka } = require('eureka-js-client');

const renewalSecs = Number(process.env.RENEWAL_SECS || 1);
const leaseSecs = Number(process.env.LEASE_SECS || 4);
const fetchSecs = Number(process.env.FETCH_SECS || 1);
const timeoutMs = Number(process.env.TIMEOUT_MS || 2000);
const localAddress = process.env.IP_ADDRESS || '127.0.0.1';

class Application {
  constructor(mode, name, instanceId, vip, urls, metadata) {
    this.byDeltas = mode === 'delta';
    this.client = new Eureka({
      // By default the library logs to stdout, which is for answers.
      logger: new Console(process.stderr, process.stderr),
      shouldUseDelta: this.byDeltas,
      // By default the library waits for ever for a server that hangs.
      requestMiddleware: (options, done) => done({ ...options, timeout: timeoutMs, localAddress }),
      eureka: {
        serviceUrls: { default: urls.split(',').map((url) => `${url}apps/`) },
        heartbeatInterval: renewalSecs * 1000,
        registryFetchInterval: fetchSecs * 1000,
      },
      instance: {
        instanceId,
        app: name,
        // The library merges instances with the same host name and port.
        hostName: `${instanceId.replace(/[^a-z0-9]+/gi, '-')}.local`,
        ipAddr: localAddress,
        port: { $: 8080, '@enabled': true },
        vipAddress: vip,
        secureVipAddress: `${vip}-secure`,
        dataCenterInfo: {
          '@class': 'com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo',
          name: 'MyOwn',
        },
        leaseInfo: { renewalIntervalInSecs: renewalSecs, durationInSecs: leaseSecs },
        metadata: JSON.parse(metadata),
      },
    });
  }

  start() {
    return called((done) => this.client.start(done));
  }

  see(app) {
    // The library keeps only instances that are UP.
    return JSON.stringify(this.instances(app).map((instance) => instance.instanceId));
  }

  async call(service, count) {
    const answers = {};
    const failures = [];
    for (let call = 0; call < Number(count); call += 1) {
      const instances = this.instances(service);
      const { hostName, port } = instances[Math.floor(Math.random() * instances.length)];
      const url = `http://${hostName}:${port.$}/who`;
      try {
        const answer = await read(url);
        answers[answer] = (answers[answer] || 0) + 1;
      } catch (error) {
        failures.push(`${url}: ${error}`);
      }
    }
    return JSON.stringify({ answers, failures });
  }

  metadata(app, instanceId) {
    const found = this.instances(app).find((instance) => instance.instanceId === instanceId);
    return JSON.stringify(found.metadata);
  }

  instances(app) {
    const byApp = this.client.getInstancesByAppId(app);
    if (!this.byDeltas) {
      return byApp;
    }
    const byVip = this.client.getInstancesByVipAddress(`${app.toLowerCase()}-vip`);
    // With deltas the library replaces or removes the first instance in its list of an application, even if another one
    // has changed. Its lists for VIP addresses are correct.
    return byVip.length > 0 ? byVip : byApp;
  }

  async stop() {
    try {
      await called((done) => this.client.stop(done));
    } catch (error) {
      // A 404 means that an earlier attempt cancelled the lease although it seemed to fail.
      if (!error.message.includes('status: 404')) {
        throw error;
      }
    }
    return 'stopped';
  }
}

async function read(url) {
  const response = await new Promise((resolve, reject) => {
    http.get(url, resolve).on('error', reject);
  });
  let body = '';
  for await (const piece of response) {
    body += piece;
  }
  if (response.statusCode !== 200) {
    throw new Error(`answered ${response.statusCode}`);
  }
  return body;
}

function called(call) {
  return new Promise((resolve, reject) => {
    call((error) => (error ? reject(error) : resolve()));
  });
}

async function main() {
  const application = new Application(...process.argv.slice(2));
  await application.start();
  console.log('ready');
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, ...names] = line.split(' ').map(decodeURIComponent);
    let answer;
    try {
      answer = await application[command](...names);
    } catch (error) {
      answer = `failed: ${error}`.replaceAll('\n', ' ');
    }
    console.log(answer);
    if (answer === 'stopped') {
      // The open stdin would keep the process running.
      process.exit();
    }
  }
}

main();
