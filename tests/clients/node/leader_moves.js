// Producers of KafkaJS that learn the leaders of two partitions, and write to both when their input ends.
'use strict'

const { once } = require('node:events')
const fs = require('node:fs')
const { Kafka, logLevel } = require('kafkajs')

const env = process.env
const topic = 'orders'
const kafka = new Kafka({
  brokers: env.LG_BOOTSTRAP.split(','),
  ssl: { ca: [fs.readFileSync(env.LG_CA, 'utf8')] },
  sasl: { mechanism: env.LG_MECHANISM.toLowerCase(), username: env.LG_USER, password: env.LG_PASSWORD },
  logLevel: logLevel.NOTHING,
  connectionTimeout: 30_000,
  retry: { retries: 10 },
})

const sendTogether = (producer, messages) => producer.send({ topic, messages })

const sendApart = (producer, messages) => Promise.all(messages.map((message) => sendTogether(producer, [message])))

async function sendAgain(producer, messages) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await sendTogether(producer, messages)
    } catch (error) {
      if (attempt === 200) throw error
      await new Promise((resolve) => setTimeout(resolve, 300))
    }
  }
}

const records = (value) => [{ partition: 0, value }, { partition: 1, value }]

async function main() {
  const ways = [
    { name: 'defaults', producer: kafka.producer(), send: sendTogether },
    { name: 'idempotent', producer: kafka.producer({ idempotent: true }), send: sendTogether },
    { name: 'one partition', producer: kafka.producer(), send: sendApart },
    { name: 'own retries', producer: kafka.producer({ retry: { retries: 0 } }), send: sendAgain },
  ]
  for (const { producer, send } of ways) {
    await producer.connect()
    await send(producer, records('before the move'))
  }
  console.log('ready')
  await once(process.stdin.resume(), 'end')
  await Promise.all(ways.map(({ name, producer, send }) => send(producer, records(name))))
  process.exit(0)
}

main()
