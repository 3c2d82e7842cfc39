// Shows the objects that the Kubernetes API server stores: "k8s\0", then a protobuf envelope (runtime.Unknown).
// Fields of the common kinds have their names, and all others their numbers.
import {decode, encode, toBase64} from '../lib/bytes.js';
import {parseFields} from './protobuf.js';
import {startsWith} from './ranges.js';

/** @typedef {import('./protobuf.js').Field} Field */

const MAGIC = encode('k8s\0');
const MAX_DEPTH = 24;

/**
 * By message, the fields as NUMBER NAME[:TYPE], with * after the name of a repeated one. From k8s.io/api's generated.proto.
 * @type {Record<string, string>}
 */
const MESSAGES = {
  Object: '1 metadata:Meta',
  Meta: '1 name, 2 generateName, 3 namespace, 4 selfLink, 5 uid, 6 resourceVersion, 7 generation, 8 creationTimestamp:time, ' +
    '9 deletionTimestamp:time, 10 deletionGracePeriodSeconds, 11 labels:map, 12 annotations:map, 13 ownerReferences*:Owner, ' +
    '14 finalizers*, 17 managedFields*:Manager',
  Owner: '1 kind, 3 name, 4 uid, 5 apiVersion, 6 controller:bool, 7 blockOwnerDeletion:bool',
  Manager: '1 manager, 2 operation, 3 apiVersion, 4 time:time, 6 fieldsType, 7 fieldsV1:wrapped, 8 subresource',
  ConfigMap: '1 metadata:Meta, 2 data:map, 3 binaryData:map, 4 immutable:bool',
  Secret: '1 metadata:Meta, 2 data:map, 3 type, 5 immutable:bool',
  Lease: '1 metadata:Meta, 2 spec:LeaseSpec',
  LeaseSpec: '1 holderIdentity, 2 leaseDurationSeconds, 3 acquireTime:time, 4 renewTime:time, 5 leaseTransitions',
  Pod: '1 metadata:Meta, 2 spec:PodSpec, 3 status:PodStatus',
  PodSpec: '1 volumes*:Volume, 2 containers*:Container, 3 restartPolicy, 4 terminationGracePeriodSeconds, 6 dnsPolicy, ' +
    '7 nodeSelector:map, 8 serviceAccountName, 9 serviceAccount, 10 nodeName, 11 hostNetwork:bool, 12 hostPID:bool, ' +
    '13 hostIPC:bool, 19 schedulerName, 20 initContainers*:Container, 22 tolerations*:Toleration, 24 priorityClassName, ' +
    '25 priority, 30 enableServiceLinks:bool, 31 preemptionPolicy',
  Volume: '1 name, 2 source:message',
  Toleration: '1 key, 2 operator, 3 value, 4 effect, 5 tolerationSeconds',
  Container: '1 name, 2 image, 3 command*, 4 args*, 5 workingDir, 6 ports*:Port, 7 env*:Variable, 8 resources:Resources, ' +
    '9 volumeMounts*:Mount, 13 terminationMessagePath, 14 imagePullPolicy, 16 stdin:bool, 17 stdinOnce:bool, 18 tty:bool, ' +
    '20 terminationMessagePolicy',
  Resources: '1 limits:quantities, 2 requests:quantities',
  Mount: '1 name, 2 readOnly:bool, 3 mountPath, 4 subPath',
  Port: '1 name, 2 hostPort, 3 containerPort, 4 protocol, 5 hostIP',
  Variable: '1 name, 2 value, 3 valueFrom:message',
  PodStatus: '1 phase, 2 conditions*:message, 3 message, 4 reason, 5 hostIP, 6 podIP, 7 startTime:time, ' +
    '8 containerStatuses*:message, 9 qosClass, 17 observedGeneration',
  Deployment: '1 metadata:Meta, 2 spec:DeploymentSpec, 3 status:DeploymentStatus',
  DeploymentSpec: '1 replicas, 2 selector:Selector, 3 template:Pod, 4 strategy:Strategy, 5 minReadySeconds, ' +
    '6 revisionHistoryLimit, 7 paused:bool, 9 progressDeadlineSeconds',
  Strategy: '1 type, 2 rollingUpdate:RollingUpdate',
  RollingUpdate: '1 maxUnavailable:intOrString, 2 maxSurge:intOrString',
  DeploymentStatus: '1 observedGeneration, 2 replicas, 3 updatedReplicas, 4 availableReplicas, 5 unavailableReplicas, ' +
    '6 conditions*:DeploymentCondition, 7 readyReplicas',
  DeploymentCondition: '1 type, 2 status, 4 reason, 5 message, 6 lastUpdateTime:time, 7 lastTransitionTime:time',
  ReplicaSet: '1 metadata:Meta, 2 spec:ReplicaSetSpec, 3 status:ReplicaSetStatus',
  ReplicaSetSpec: '1 replicas, 2 selector:Selector, 3 template:Pod, 4 minReadySeconds',
  ReplicaSetStatus: '1 replicas, 2 fullyLabeledReplicas, 3 observedGeneration, 4 readyReplicas, 5 availableReplicas',
  Event: '1 metadata:Meta, 2 involvedObject:Reference, 3 reason, 4 message, 5 source:EventSource, 6 firstTimestamp:time, ' +
    '7 lastTimestamp:time, 8 count, 9 type, 10 eventTime:time, 12 action, 13 related:Reference, 14 reportingComponent, ' +
    '15 reportingInstance',
  Reference: '1 kind, 2 namespace, 3 name, 4 uid, 5 apiVersion, 6 resourceVersion, 7 fieldPath',
  EventSource: '1 component, 2 host',
  Selector: '1 matchLabels:map, 2 matchExpressions*:message',
  Service: '1 metadata:Meta, 2 spec:ServiceSpec, 3 status:ServiceStatus',
  ServiceSpec: '1 ports*:ServicePort, 2 selector:map, 3 clusterIP, 4 type, 5 externalIPs*, 7 sessionAffinity, 8 loadBalancerIP, ' +
    '9 loadBalancerSourceRanges*, 10 externalName, 11 externalTrafficPolicy, 12 healthCheckNodePort, 13 publishNotReadyAddresses:bool, ' +
    '14 sessionAffinityConfig:message, 17 ipFamilyPolicy, 18 clusterIPs*, 19 ipFamilies*, 20 allocateLoadBalancerNodePorts:bool, ' +
    '21 loadBalancerClass, 22 internalTrafficPolicy, 23 trafficDistribution',
  ServiceStatus: '1 loadBalancer:LoadBalancer, 2 conditions*:message',
  LoadBalancer: '1 ingress*:LoadBalancerIngress',
  LoadBalancerIngress: '1 ip, 2 hostname, 3 ipMode',
  ServicePort: '1 name, 2 protocol, 3 port, 4 targetPort:intOrString, 5 nodePort, 6 appProtocol',
};

/** @param {Field[] | null} fields @param {number} number @returns {Uint8Array} */
function bytesOf(fields, number) {
  const value = fields?.find((field) => field.number === number)?.value;
  return value instanceof Uint8Array ? value : new Uint8Array();
}

/** @param {Uint8Array} bytes @returns {string} on one line, in YAML's syntax */
function scalar(bytes) {
  const text = decode(bytes);
  if (text === null) return `!!binary ${toBase64(bytes)}`;
  return /^[\w/][\w./@:-]*$/.test(text) ? text : JSON.stringify(text);
}

/** @param {Field['value']} value @param {string} type @param {number} depth @returns {string | string[]} a scalar, or lines */
function valueOf(value, type, depth) {
  if (typeof value === 'bigint') return type === 'bool' ? String(value !== 0n) : String(value);
  // Without a type, text and messages look alike. A message begins with a tag, which is mostly a control character.
  const isText = type === '' && /^[^\p{Cc}](?:[^\p{Cc}]|[\t\r\n])*$/u.test(decode(value) ?? '');
  const fields = isText || depth > MAX_DEPTH ? null : parseFields(value);
  if (!fields) return scalar(value);
  if (type === 'time' && typeof fields[0]?.value === 'bigint') {
    return new Date(Number(fields[0].value) * 1000).toJSON()?.replace('.000', '') ?? String(fields[0].value);
  }
  if (type === 'wrapped') return scalar(bytesOf(fields, 1));
  if (type === 'intOrString') {
    return fields[0]?.value ? scalar(bytesOf(fields, 3)) : String(fields.find(({number}) => number === 2)?.value ?? 0);
  }
  return linesOf(fields, type, depth + 1);
}

/** @param {Field[]} fields @param {string} message @param {number} depth @returns {string[]} */
function linesOf(fields, message, depth) {
  const known = (MESSAGES[message] ?? '').split(', ');
  let previous = 0;
  return fields.flatMap(({number, value}) => {
    const [, name = String(number), repeated, type = ''] =
      /^\d+ (\w+)(\*)?:?(\w+)?$/.exec(known.find((field) => field.startsWith(`${number} `)) ?? '') ?? [];
    // Kubernetes writes strings and messages that are not set as empty ones.
    if (value instanceof Uint8Array && !value.length && !repeated) return [];
    const title = number === previous ? [] : [`${name}:`];
    previous = number;
    if ((type === 'map' || type === 'quantities') && value instanceof Uint8Array) {
      const pair = parseFields(value);
      const item = type === 'map' ? bytesOf(pair, 2) : bytesOf(parseFields(bytesOf(pair, 2)), 1);
      return [...title, `  ${pair ? `${scalar(bytesOf(pair, 1))}: ${scalar(item)}` : scalar(value)}`];
    }
    const shown = valueOf(value, type, depth);
    if (repeated) return [...title, ...[shown].flat().map((line, i) => `  ${i ? ' ' : '-'} ${line}`)];
    return typeof shown === 'string' ? [`${name}: ${shown}`] : [`${name}:`, ...shown.map((line) => `  ${line}`)];
  });
}

/** As kubectl does, because they would fill the screen. @param {string} text @returns {string} */
const foldManagedFields = (text) =>
  text.replace(/^( {2}managedFields:)(?:\n {4}.*)+/m, '$1 # folded; see the format "Kubernetes in full"');

/**
 * @param {Uint8Array} bytes
 * @returns {{title: string, text: (inFull?: boolean) => string} | null} null unless it is a Kubernetes object
 */
export function openEnvelope(bytes) {
  const envelope = startsWith(bytes, MAGIC) ? parseFields(bytes.subarray(MAGIC.length)) : null;
  const type = parseFields(bytesOf(envelope, 1));
  const object = parseFields(bytesOf(envelope, 2));
  if (!type?.length || !object) return null;
  const kind = scalar(bytesOf(type, 2));
  const metadata = parseFields(bytesOf(object, 1));
  const path = [bytesOf(metadata, 3), bytesOf(metadata, 1)].filter((part) => part.length).map(scalar).join('/');
  const message = Object.hasOwn(MESSAGES, kind) && MESSAGES[kind].startsWith(MESSAGES.Object) ? kind : 'Object';
  const text = () => `apiVersion: ${scalar(bytesOf(type, 1))}\nkind: ${kind}\n${linesOf(object, message, 0).join('\n')}\n`;
  return {title: `${kind} ${path}`, text: (inFull) => inFull ? text() : foldManagedFields(text())};
}
