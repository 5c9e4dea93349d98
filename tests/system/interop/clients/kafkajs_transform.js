// kafkajs in transactions; what it does is said in ../transform.py.
'use strict'
const { Kafka, logLevel } = require('kafkajs')
const RECORDS = 10

// take(consumer, options, handle): the first records, one after the other; kafkajs calls back without an end of its own
function take(consumer, options, handle) {
  return new Promise((resolve, reject) => {
    let taken = 0
    const eachMessage = async ({ message }) => {
      if (taken === RECORDS) return
      try {
        await handle(message)
      } catch (error) {
        reject(error)
        throw error
      }
      taken += 1
      if (taken === RECORDS) resolve()
    }
    consumer.run({ ...options, eachMessage }).catch(reject)
  })
}

async function subscribe(kafka, groupId, topic) {
  const consumer = kafka.consumer({ groupId })
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  return consumer
}

async function transform(kafka, name) {
  const producer = kafka.producer({ transactionalId: name, idempotent: true, maxInFlightRequests: 1 })
  await producer.connect()
  const begin = async (value, number, offset) => {
    const transaction = await producer.transaction()
    await transaction.send({ topic: `${name}-out`, messages: [{ value, partition: number % 2 }] })
    const topics = [{ topic: `${name}-in`, partitions: [{ partition: 0, offset: String(offset) }] }]
    await transaction.sendOffsets({ consumerGroupId: name, topics })
    return transaction
  }
  const consumer = await subscribe(kafka, name, `${name}-in`)
  await take(consumer, { autoCommit: false }, async (message) => {
    const number = Number(message.offset)
    await (await begin(message.value, number, number + 1)).commit()
    if (number % 2) await (await begin('aborted', number, 1000)).abort()
  })
  await consumer.disconnect()
  await producer.disconnect()
}

async function main(bootstrap, name) {
  const kafka = new Kafka({ clientId: 'thalweg-interop', brokers: [bootstrap], logLevel: logLevel.NOTHING })
  await transform(kafka, name)
  // Read committed is its default.
  const reader = await subscribe(kafka, `${name}-reader`, `${name}-out`)
  await take(reader, {}, async (message) => console.log(message.value.toString()))
  await reader.disconnect()
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error)
  process.exit(1)
})
