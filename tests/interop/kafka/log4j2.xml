<?xml version="1.0" encoding="UTF-8"?>
<!-- Kafka logs to standard error, at the level that launcher.py chooses. -->
<Configuration>
  <Appenders>
    <Console name="console" target="SYSTEM_ERR">
      <PatternLayout pattern="%d{ISO8601} %level %logger{1}: %message%n"/>
    </Console>
  </Appenders>
  <Loggers>
    <Root level="${sys:launcher.level}">
      <AppenderRef ref="console"/>
    </Root>
  </Loggers>
</Configuration>
