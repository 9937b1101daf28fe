spring:
  application:
    name: gateway
  cloud:
    gateway:
      server:
        webflux:
          routes:
            - id: stock
              uri: lb://stock
              order: 1
              predicates: [Path=/stock/**]
              filters: [StripPrefix=1]
          discovery:
            locator:
              enabled: true
              include-expression: metadata['lane'] != null
              predicates:
                - name: Path
                  args:
                    pattern: "'/' + metadata['lane-of'] + '/**'"
                - name: Header
                  args:
                    header: "'X-Lane'"
                    regexp: metadata['lane']
              filters:
                - name: StripPrefix
                  args:
                    parts: "'1'"
