// The adapter of @platformatic/kafka.

import { Admin, Consumer, FetchIsolationLevels, MessagesStreamFallbackModes, MessagesStreamModes, Producer } from '@platformatic/kafka'
import { HEARTBEAT_INTERVAL_MS, SESSION_TIMEOUT_MS, endOfInput, recordsToProduce, run, runSteps, say, sayRecord, versionOf } from './adapter.js'
import { mechanism, password, tls, token, username } from './security.js'

const REBALANCING = /ILLEGAL_GENERATION|REBALANCE_IN_PROGRESS|STALE_MEMBER_EPOCH|UNKNOWN_MEMBER_ID/

const login = token ? { token } : { username, password }
const security = { ...(tls && { tls }), ...(mechanism && { sasl: { mechanism, ...login } }) }

const base = ({ bootstrap }) => ({ clientId: 'platformatic', bootstrapBrokers: [bootstrap], ...security })

async function withAdmin (args, use) {
  const admin = new Admin(base(args))
  await use(admin)
  await admin.close()
}

/** Joins a group. With KIP-848, the broker sets the session timeout and the heartbeat interval. */
async function join (args, group, topic) {
  const classic = {
    sessionTimeout: SESSION_TIMEOUT_MS,
    heartbeatInterval: HEARTBEAT_INTERVAL_MS,
    rebalanceTimeout: 2 * SESSION_TIMEOUT_MS
  }
  const consumer = new Consumer({
    ...base(args),
    groupId: group,
    ...(args.protocol === 'consumer' ? { groupProtocol: 'consumer' } : classic),
    isolationLevel: args.readCommitted ? FetchIsolationLevels.READ_COMMITTED : FetchIsolationLevels.READ_UNCOMMITTED,
    autocommit: false,
    maxWaitTime: 200
  })
  const stream = await consumer.consume({
    topics: [topic],
    mode: MessagesStreamModes.COMMITTED,
    fallbackMode: MessagesStreamFallbackModes.EARLIEST
  })
  return { consumer, stream }
}

/** Consumes in a group until `count` records have come, or `ended` resolves; commits each record. */
async function consumeInGroup (args, group, ended) {
  const { consumer, stream } = await join(args, group, args.topic)
  ended.then(() => stream.close())
  let left = args.count ?? Infinity
  for await (const message of stream) {
    const { partition, offset, key, value, headerEntries } = message
    sayRecord({ partition, offset, key, value, headers: headerEntries })
    try {
      await message.commit()
    } catch (error) {
      // The group is rebalancing. The partition's next owner rereads the record.
      if (!REBALANCING.test(JSON.stringify(error.errors ?? error))) throw error
    }
    left -= 1
    if (left === 0) break
  }
  await consumer.close(true)
}

/** The steps of the `transact` command. */
async function transactionSteps (args) {
  const producer = new Producer({ ...base(args), idempotent: true, transactionalId: args.transactionalId })
  const { consumer, stream } = await join(args, args.group, args.input)
  const messages = stream[Symbol.asyncIterator]()
  let transaction
  return {
    // The client initializes its producer id when the first transaction begins.
    init () {},
    async begin () {
      // By default the client claims producer id 0. For a known transactional id, Apache Kafka and Cairn both reject that.
      transaction = await producer.beginTransaction({ producerId: -1n, producerEpoch: -1 })
    },
    send: (partition, value) =>
      transaction.send({ messages: [{ topic: args.topic, partition: Number(partition), value: Buffer.from(value) }] }),
    async offsets () {
      const { value: message } = await messages.next()
      await transaction.addConsumer(consumer)
      await transaction.addOffset(message)
    },
    commit: () => transaction.commit(),
    abort: () => transaction.abort()
  }
}

await run({
  about () {
    const cannot = {
      'consume assigned': 'it consumes in groups only (what it reads here, it reads in a group of one)',
      'KIP-848: subscribe by pattern': 'it subscribes only by name'
    }
    say({ client: '@platformatic/kafka', version: versionOf('@platformatic/kafka'), language: 'JavaScript', cannot })
  },

  metadata: args =>
    withAdmin(args, async admin => {
      const { brokers, topics } = await admin.metadata({ topics: await admin.listTopics() })
      const counts = Object.fromEntries([...topics].map(([name, { partitionsCount }]) => [name, partitionsCount]))
      say({ brokers: brokers.size, topics: counts })
    }),

  create: args => withAdmin(args, admin => admin.createTopics({ topics: [args.topic], partitions: args.partitions, replicas: 1 })),

  async produce (args) {
    // An idempotent producer retries a failed login indefinitely; the admin client returns the error.
    if (tls || mechanism) await withAdmin(args, admin => admin.metadata({ topics: [args.topic], retries: 0 }))
    const producer = new Producer({ ...base(args), idempotent: args.idempotent })
    const messages = (await recordsToProduce()).map(({ partition, key, value, headers }) => ({
      topic: args.topic,
      partition,
      key,
      value,
      headers: new Map(headers.map(([name, data]) => [Buffer.from(name), data]))
    }))
    await producer.send({ messages, compression: args.codec, acks: -1 })
    await producer.close()
  },

  consume: args => consumeInGroup(args, `reads-${args.topic}-${process.pid}`, new Promise(() => {})),

  group: args => consumeInGroup(args, args.group, endOfInput()),

  transact: async args => runSteps(await transactionSteps(args)),

  groups: args => withAdmin(args, async admin => say({ groups: [...(await admin.listGroups()).keys()] })),

  'delete-group': args => withAdmin(args, admin => admin.deleteGroups({ groups: [args.group] })),

  'delete-topic': args => withAdmin(args, admin => admin.deleteTopics({ topics: [args.topic] }))
})
