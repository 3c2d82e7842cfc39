// Decodes values that kube-apiserver 1.34 has stored. kubernetes_values.json has them by key, in base64.

import fs from 'node:fs';

import {openEnvelope} from '../../console/keys/kubernetes.js';
import {assert, unit} from './harness.js';

const EXPECTED = {
  Deployment: ['maxSurge: "25%"', 'limits: cpu: 500m memory: 128Mi', '- type: Available', 'unavailableReplicas: 3'],
  Event: ['involvedObject: kind: Deployment', 'reason: ScalingReplicaSet', 'source: component: deployment-controller'],
  Pod: ['requests: cpu: 500m', 'readOnly: true', 'tolerationSeconds: 300', 'phase: Pending'],
  ReplicaSet: ['spec: replicas: 3', 'image: web:1', 'fullyLabeledReplicas: 3'],
  Secret: ['data: password: example', 'fieldsV1: "{'],
  Service: ['port: 443 targetPort: 17687', 'healthCheckNodePort: 0 publishNotReadyAddresses: false ipFamilyPolicy: SingleStack',
    'clusterIPs: - 10.96.0.1 ipFamilies: - IPv4 internalTrafficPolicy: Cluster'],
};

unit('real-values', () => {
  const values = Object.values(JSON.parse(fs.readFileSync(new URL('kubernetes_values.json', import.meta.url))));
  const objects = values.map((value) => openEnvelope(new Uint8Array(Buffer.from(value, 'base64'))));
  for (const [kind, parts] of Object.entries(EXPECTED)) {
    const object = objects.find(({title}) => title.startsWith(`${kind} `));
    const text = object.text(true).replace(/\s+/g, ' ');
    assert.match(object.text(), /^ {2}managedFields: # folded.*\n\w/m);
    assert.doesNotMatch(object.text(), /fieldsV1/);
    for (const part of parts) assert.ok(text.includes(part), `${part} is not in ${text}`);
  }
});
