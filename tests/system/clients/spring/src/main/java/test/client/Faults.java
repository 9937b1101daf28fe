package test.client;

import java.io.IOException;

import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletResponse;

import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.ReadinessState;
import org.springframework.context.ApplicationContext;
import org.springframework.stereotype.Component;

/** Breaks the application, but not its Eureka client. Only UNREADY affects a separate management port. */
@Component
class Faults implements Filter {

    enum Fault { NONE, ERROR, HANG, UNREADY }

    private final ApplicationContext context;

    private Fault fault = Fault.NONE;

    Faults(ApplicationContext context) {
        this.context = context;
    }

    synchronized void set(Fault next) {
        fault = next;
        AvailabilityChangeEvent.publish(context,
                next == Fault.UNREADY ? ReadinessState.REFUSING_TRAFFIC : ReadinessState.ACCEPTING_TRAFFIC);
        notifyAll();
    }

    @Override
    public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
            throws IOException, ServletException {
        if (awaitEndOfHang() == Fault.ERROR) {
            ((HttpServletResponse) response).setStatus(500);
        }
        else {
            chain.doFilter(request, response);
        }
    }

    private synchronized Fault awaitEndOfHang() throws ServletException {
        try {
            while (fault == Fault.HANG) {
                wait();
            }
            return fault;
        }
        catch (InterruptedException interruption) {
            throw new ServletException(interruption);
        }
    }
}
